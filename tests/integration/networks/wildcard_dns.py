"""A DNS server with the record ``*.corp.test A ADDRESS``. It prints a line for each match.

Usage: python wildcard_dns.py ADDRESS
"""

import socket
import struct
import sys

HEADER_BYTES, TYPE_A, NXDOMAIN = 12, b"\0\1", 3
RESPONSE_FLAGS = 0x8180
MAX_QUERIES = 10_000


def serve(address: str) -> None:
    with socket.socket(type=socket.SOCK_DGRAM) as server:
        server.bind((address, 53))
        for _ in range(MAX_QUERIES):
            query, client = server.recvfrom(512)
            name, _, rest = query[HEADER_BYTES:].partition(b"\0")
            exists = name.endswith(b"\4corp\4test")
            has_record = exists and rest.startswith(TYPE_A)
            header = struct.pack("!5H", RESPONSE_FLAGS | (0 if exists else NXDOMAIN), 1, has_record, 0, 0)
            response = query[:2] + header + name + b"\0" + rest[:4]
            if has_record:
                response += name + b"\0" + rest[:4] + struct.pack("!IH", 0, 4) + socket.inet_aton(address)
                sys.stdout.write("match\n")
                sys.stdout.flush()
            server.sendto(response, client)


if __name__ == "__main__":
    serve(sys.argv[1])
