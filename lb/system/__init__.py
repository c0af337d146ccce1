"""Small helpers for files, sockets and threads. They know nothing about members or HAProxy."""
