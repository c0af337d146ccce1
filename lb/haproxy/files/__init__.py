"""haproxy.cfg and the files next to it: atomic replacement, locking, backups and history."""
