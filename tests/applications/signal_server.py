"""A server for the tests: ``signal_server.py HOST PORT [late] [worker] [stubborn] [accepting]``.

It prints each signal that it gets. A stop signal makes it exit with code 3, unless it is `stubborn`.
With `late`, it opens its port on SIGUSR2. With `worker`, it has a child process that also prints its signals.
With `accepting`, it accepts connections and closes them. The PORT ``unix`` makes HOST a socket's path.
"""

import os
import signal
import socket
import sys
import threading

STOP_SIGNALS = {signal.SIGTERM, signal.SIGINT, signal.SIGQUIT, signal.SIGWINCH}
SIGNALS = STOP_SIGNALS | {signal.SIGHUP, signal.SIGUSR1, signal.SIGUSR2}


def say(text):
    os.write(1, f"{text}\n".encode())


def listen(host, port, options):
    if port == "unix":
        listener = socket.create_server(host, family=socket.AF_UNIX)
    else:
        listener = socket.create_server((host, int(port)))
    if "accepting" in options:
        threading.Thread(target=accept, args=(listener,), daemon=True).start()
    return listener


def accept(listener):
    while True:
        listener.accept()[0].close()


def main(host, port, *options):
    signal.pthread_sigmask(signal.SIG_BLOCK, SIGNALS)
    worker = os.fork() if "worker" in options else None
    while worker == 0:
        number = signal.sigwait(SIGNALS)
        say(f"worker got {number.name}")
        if number == signal.SIGUSR1:  # how this master stops its worker
            return 0
    listeners = [] if "late" in options else [listen(host, port, options)]
    say(f"started {os.getpid()}")
    while True:
        number = signal.sigwait(SIGNALS)
        say(f"got {number.name}")
        if number == signal.SIGUSR2 and not listeners:
            listeners.append(listen(host, port, options))
        if number in STOP_SIGNALS and "stubborn" not in options:
            if worker:
                os.kill(worker, signal.SIGUSR1)
                os.wait()
            return 3


if __name__ == "__main__":
    sys.exit(main(*sys.argv[1:]))
