/* Holds the network namespace of a pod or an allocation, in place of the image that a cluster would pull. */
#include <signal.h>
#include <unistd.h>

static void quit(int number) { _exit(0); }

int main(void) {
    signal(SIGTERM, quit);
    signal(SIGINT, quit);
    for (;;) pause();
}
