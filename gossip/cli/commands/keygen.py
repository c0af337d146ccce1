"""``gossip keygen``: generate an encryption key (docs/protocol 8.4)."""

import base64
import os

import click

from gossip.cli.go_flags import SerfCommand
from gossip.cli.help import documented

KEY_BYTES = 32
"""AES-256, the longest key that Serf accepts."""


@documented("(umask 077; gossip keygen > gossip.key)")
@click.command(cls=SerfCommand)
def keygen() -> None:
    """Print a new encryption key: 32 random bytes in base64.

    Give the same key to every agent, with --encrypt-file, --encrypt or a keyring file.
    """
    click.echo(base64.b64encode(os.urandom(KEY_BYTES)).decode())
