"""LZW compression that is compatible with Go's `compress/lzw` (docs/protocol 4.1).

This is the variant used by GIF. Bits are packed least significant first, literals have 8 bits, and codes have
9 to 12 bits. Code 256 clears the table, code 257 ends the stream, and code 258 is the first table entry.
Codes grow by one bit as soon as the next entry needs it. `compress` makes the same choices as Go's writer, so
the two produce identical bytes.

This pure Python code runs for every compressed packet. For speed, both loops keep their state in local
variables, and process the bits in large blocks instead of byte by byte.
"""

from gossip.errors import RemoteProtocolError

CLEAR = 256
END = 257
FIRST_WIDTH = 9
MAX_WIDTH = 12
TABLE_SIZE = 2**MAX_WIDTH

BLOCK_CODES = 64
"""How many codes `decompress` reads from one block of bits.

Longer blocks make each shift slower. Shorter blocks add more overhead per code.
"""

BLOCK_BITS = 512
"""How many bits `compress` collects before it writes them out. The trade-off is as for `BLOCK_CODES`."""

MAX_EARLY_CLEARS = 16
"""How many clear codes are accepted while the table is not full.

Go sends one, at the start. An endless series of clear codes would only waste CPU time.
"""

_LITERALS = [bytes((value,)) for value in range(256)] + [b""]


def compress(data: bytes) -> bytes:
    """Return `data` compressed; the result may be longer than `data`."""
    if not data:
        return b"\x00\x03\x02"  # a clear code followed by the end code
    output = bytearray()
    bits, size, width = CLEAR, FIRST_WIDTH, FIRST_WIDTH
    table: dict[int, int] = {}
    newest = END
    code = data[0]
    for literal in data[1:]:
        key = code << 8 | literal
        longer = table.get(key)
        if longer is not None:
            code = longer
            continue
        bits |= code << size
        size += width
        code = literal
        newest += 1
        if newest == TABLE_SIZE - 1:
            # Go leaves the last code unused. It clears the table here, and adds no entry for this step.
            bits |= CLEAR << size
            size += width
            table.clear()
            newest, width = END, FIRST_WIDTH
        else:
            table[key] = newest
            width += newest == 1 << width
        if size >= BLOCK_BITS:
            whole = size >> 3
            output += (bits & (1 << (whole << 3)) - 1).to_bytes(whole, "little")
            bits >>= whole << 3
            size &= 7
    return bytes(output) + _close(bits | code << size, size + width, newest + 1, width)


def _close(bits: int, size: int, newest: int, width: int) -> bytes:
    """Return the final bytes: the remaining `bits`, a clear code if the table is full, and the end code."""
    if newest == TABLE_SIZE - 1:
        bits |= CLEAR << size
        size += width
        width = FIRST_WIDTH
    width += newest == 1 << width
    bits |= END << size
    return bits.to_bytes((size + width + 7) >> 3, "little")


def decompress(data: bytes, limit: int) -> bytes:
    """Decompress `data`. Bytes after the end code are ignored, as in Go.

    Args:
        data: The output of `compress`, or of Go's writer.
        limit: The maximum length of the result. Memory use exceeds this limit by at most the output of one
            block of codes, 256 KiB.

    Raises:
        RemoteProtocolError: a code is not in the table, the end code is missing, the table is cleared too
            often, or `limit` is exceeded.
    """
    whole = bytearray()
    output: list[bytes] = []  # the decoded bytes of the most recent codes
    table = _LITERALS.copy()
    early_clears = 0
    room, width, position, end = limit, FIRST_WIDTH, 0, 8 * len(data)
    while True:
        # Read only as many codes as are certain to have the current width. The width grows when the table is
        # full for that width, except at the maximum of 12 bits.
        count = min((end - position) // width, BLOCK_CODES, ((1 << width) - len(table)) or BLOCK_CODES)
        if count == 0:
            raise RemoteProtocolError(f"compressed data of {len(data)} bytes ends without its end code")
        stop = position + count * width
        bits = int.from_bytes(data[position >> 3 : (stop + 7) >> 3], "little") >> (position & 7)
        held = len(output)
        done = _expand(bits, width, count, table, output)
        room -= sum(map(len, output[held:]))
        if held > TABLE_SIZE:  # join the pieces, because each small bytes object has a large overhead
            whole += b"".join(output[:held])
            del output[:held]
        if room < 0:
            raise RemoteProtocolError(f"decompressing {len(data)} bytes gives more than {limit} bytes")
        if done == count:
            position = stop
            width += len(table) == 1 << width and width < MAX_WIDTH
        elif bits >> done * width & 1:  # the end code is odd, the clear code even
            return b"".join((whole, *output)) if whole else b"".join(output)
        else:
            early_clears += len(table) < TABLE_SIZE - 1
            if early_clears > MAX_EARLY_CLEARS:
                raise RemoteProtocolError("compressed data clears its table too often")
            position += (done + 1) * width
            width = FIRST_WIDTH
            del table[END:]


def _expand(bits: int, width: int, count: int, table: list[bytes], output: list[bytes]) -> int:
    """Decode up to `count` codes from `bits`, appending to `output` and adding entries to `table`.

    The table entry at the index of the end code is a dummy that is never looked up. The first code after a
    clear fills that entry, so that code needs no special case.

    Returns:
        The number of codes before a clear or end code: `count` if there was none.
    """
    mask = (1 << width) - 1
    size = len(table)
    grows = size < TABLE_SIZE
    previous = output[-1] if output else b""
    for done in range(count):
        code = bits & mask
        bits >>= width
        if code < CLEAR or END < code < size:
            entry = table[code]
        elif code <= END:
            return done
        elif code == size:
            entry = previous + previous[:1]
        else:
            raise RemoteProtocolError(f"compressed data has code {code}, but the table size is {size}")
        if grows:
            table.append(previous + entry[:1])
            size += 1
        output.append(entry)
        previous = entry
    return count
