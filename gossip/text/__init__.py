"""Small helpers that format, parse and escape text. No I/O."""
