"""What the judge of traffic needs from HAProxy: the rules of each backend, and a watchdog for ejections."""
