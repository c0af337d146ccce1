"""Small helpers for files, processes, sockets and time. They do not import Trio."""
