"""A second encoder, written from docs/protocol. It imports neither the product nor a msgpack library."""

import struct
from binascii import crc32

from cryptography.hazmat.primitives.ciphers.aead import AESGCM


def pack(value):
    """Section 0.1."""
    match value:
        case None:
            return b"\xc0"
        case bool():
            return b"\xc3" if value else b"\xc2"
        case int():
            return _integer(value)
        case float():
            return b"\xcb" + struct.pack(">d", value)
        case str():
            return pack(value.encode("utf-8", "surrogateescape"))
        case bytes():
            return _header(len(value), 32, 0xA0, 0xDA) + value
        case dict():
            pairs = (pack(key) + pack(value[key]) for key in sorted(value))
            return _header(len(value), 16, 0x80, 0xDE) + b"".join(pairs)
    return _header(len(value), 16, 0x90, 0xDC) + b"".join(map(pack, value))


def _integer(value):
    if -32 <= value < 128:
        return value.to_bytes(1, signed=True)
    for index, size in enumerate((1, 2, 4, 8)):
        if -(256**size) // 2 <= value < 256**size:
            family = 0xD0 if value < 0 else 0xCC
            return bytes([family + index]) + value.to_bytes(size, signed=value < 0)
    raise OverflowError(value)


def _header(length, short_limit, short, long):
    if length < short_limit:
        return bytes([short + length])
    return struct.pack(">BH", long, length) if length < 2**16 else struct.pack(">BI", long + 1, length)


def message(kind, **fields):
    return bytes([kind]) + pack(fields)


def lzw(data):
    """Section 4.1."""
    codes, table, start = [f"{256:09b}"], {}, 0

    def write(code):
        width = (257 + len(table)).bit_length()
        codes.append(f"{code:0{width}b}")

    while start < len(data):
        end = start + 1
        while end < len(data) and data[start : end + 1] in table:
            end += 1
        write(table.get(data[start:end], data[start]))
        entry = data[start : end + 1] if end < len(data) else "counted after the last code"
        table[entry] = 258 + len(table)
        if table[entry] == 4095:
            write(256)
            table.clear()
        start = end
    write(257)
    bits = "".join(reversed(codes))
    return int(bits, 2).to_bytes((len(bits) + 7) // 8, "little")


def compressed(data):
    return message(9, Algo=0, Buf=lzw(data))


def compound(parts):
    return bytes([7, len(parts)]) + b"".join(len(part).to_bytes(2) for part in parts) + b"".join(parts)


def _padded(data, version):
    missing = 16 - len(data) % 16
    return data if version else data + bytes([missing] * missing)


def _label(label):
    return bytes([244, len(label)]) + label if label else b""


def packet(parts, *, compress=False, crc=False, key=None, nonce=b"", label=b"", version=1):
    """Sections 1.2 and 4.2."""
    data = compound(parts) if len(parts) > 1 else parts[0]
    if compress:
        data = min(data, compressed(data), key=len)
    if crc:
        data = b"\x0c" + crc32(data).to_bytes(4) + data
    if key:
        data = bytes([version]) + nonce + AESGCM(key).encrypt(nonce, _padded(data, version), label)
    return _label(label) + data


def stream(data, *, compress, key, nonce, label, reply, version=1):
    """Section 2.1."""
    if compress:
        data = compressed(data)
    if key:
        data = _padded(data, version)
        header = b"\x0a" + (len(data) + 29).to_bytes(4)
        data = header + bytes([version]) + nonce + AESGCM(key).encrypt(nonce, data, header + label)
    return data if reply else _label(label) + data
