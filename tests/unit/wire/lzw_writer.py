"""Builds LZW streams that Go's writer would never produce: arbitrary codes, and huge runs of zeros."""

from gossip.wire.lzw import CLEAR, END

LONGEST_RUN = 4094 - 256


def pack_codes(codes):
    """Pack `codes` into bytes, giving each code the width that a decoder expects at that position."""
    done, bits, size, width, known = bytearray(), 0, 0, 9, 257
    for code in codes:
        bits |= code << size
        size += width
        whole = size // 8
        done += (bits & ((1 << 8 * whole) - 1)).to_bytes(whole, "little")
        bits, size = bits >> 8 * whole, size % 8
        if code == CLEAR:
            width, known = 9, 257
        elif known < 2**12:
            known += 1
            width += width < 12 and known == 1 << width
    return bytes(done) + bits.to_bytes((size + 7) // 8, "little")


def zeros(length, prefix=b""):
    """Return the compressed form of `prefix` followed by `length` zero bytes."""
    codes = [CLEAR, *prefix]
    while length:
        codes.append(CLEAR)
        for run in range(1, LONGEST_RUN + 1):
            run = min(run, length)
            if run:
                codes.append(256 + run if run > 1 else 0)
            length -= run
    return pack_codes([*codes, END])


def without_repeated_pairs(length):
    """Return bytes in which no adjacent pair occurs twice, so that each byte becomes its own code."""
    value, values = 0, []
    for place in range(length):
        values.append(value)
        value = (value + 1 + 2 * (place // 256)) % 256  # an odd step visits all values before it repeats
    return bytes(values)
