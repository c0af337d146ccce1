/* Responds to /SECONDS after that time, and names its container. On SIGTERM it finishes its requests. */
#include <netinet/in.h>
#include <signal.h>
#include <stdio.h>
#include <stdlib.h>
#include <sys/wait.h>
#include <unistd.h>

static int listener;

static void finish(int number) {
    close(listener);
    while (wait(NULL) > 0) {}
    _exit(0);
}

static void respond(int client) {
    char request[4096] = "";
    double seconds = 0;
    if (read(client, request, sizeof request - 1) <= 0)
        return;
    if (sscanf(request, "%*s /%lf", &seconds) == 1)
        dprintf(STDOUT_FILENO, "waiting for %g s\n", seconds);
    usleep(seconds * 1e6);
    dprintf(client, "HTTP/1.1 200 OK\r\nX-Server: %s\r\nContent-Length: 0\r\nConnection: close\r\n\r\n", getenv("HOSTNAME"));
    shutdown(client, SHUT_WR);
    while (read(client, request, sizeof request) > 0) {} /* an unread body would reset the connection */
}

int main(void) {
    struct sockaddr_in address = {.sin_family = AF_INET, .sin_port = htons(8000)};
    listener = socket(AF_INET, SOCK_STREAM, 0);
    signal(SIGCHLD, SIG_IGN);
    signal(SIGTERM, finish);
    if (bind(listener, (struct sockaddr *)&address, sizeof address) || listen(listener, 128))
        return 1;
    for (;;) {
        int client = accept(listener, NULL, NULL);
        if (fork() == 0) {
            close(listener);
            respond(client);
            return 0;
        }
        close(client);
    }
}
