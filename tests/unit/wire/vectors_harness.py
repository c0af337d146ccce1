"""Decrypts the recorded test vectors."""


def plaintext(data, annotation):
    """Return a stream's plaintext message and whether it was compressed, according to its annotation."""
    message = annotation["message"]
    if message["name"] == "compress":
        return bytes.fromhex(message["decompressed_hex"]), True
    return bytes.fromhex(annotation.get("plaintext_hex", data.hex())), False
