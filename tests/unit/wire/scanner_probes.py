"""What port scanners send to an agent."""

PROBES = [
    b"",
    b"\n",
    b"\r\n\r\n",
    b"\n" + bytes(64),
    b"GET / HTTP/1.0\r\n\r\n",
    b"SSH-2.0-OpenSSH_9.2\r\n",
    b"\x16\x03\x01\x00\x40\x01" + bytes(63),  # the start of a TLS handshake
    b"\x00\x1e\x00\x06\x01" + bytes(64),  # the start of a DNS query
]
