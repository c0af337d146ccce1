"""Applies and removes the outer layers of a message: the cluster label, compression and encryption.

UDP and TCP share one `Envelope`, so a change to the keyring takes effect for both. Nonces come from the
operating system's random source. The envelope also counts two kinds of rejected messages: those with another
cluster's label, and replayed copies of encrypted messages.
"""

import os
from collections.abc import Sequence

from msgspec import Struct

from gossip.errors import RemoteProtocolError
from gossip.system.private_networks import is_private
from gossip.wire.anti_replay import ReplayError, ReplayWindow
from gossip.wire.keyring import NONCE_BYTES, Keyring, fingerprint
from gossip.wire.label import WrongLabelError, label_header
from gossip.wire.packet import seal, unseal
from gossip.wire.stream import StreamReader, seal_stream

KEY_REMEDY = "give all members the same --encrypt-file, or the key 'none' if you trust the whole network"
PUBLIC_PEER = f"an agent without a key talks only to private addresses: {KEY_REMEDY}"


class RejectionCounts(Struct):
    """Counts the packets and streams that were rejected for a wrong label or as replays."""

    wrong_label: int = 0
    replayed: int = 0

    def count(self, error: RemoteProtocolError) -> None:
        """Increment the counter that matches `error`, if there is one."""
        self.wrong_label += isinstance(error, WrongLabelError)
        self.replayed += isinstance(error, ReplayError)


class Envelope:
    """Wraps ("seals") and unwraps datagrams and stream messages according to this agent's settings."""

    __slots__ = ("_header", "_label", "_replays", "admits_public", "compresses", "keyring", "refusals")

    def __init__(
        self,
        *,
        compress: bool,
        keyring: Keyring | None,
        label: bytes = b"",
        check_label: bool = True,
        allows_public_peers: bool = False,
    ) -> None:
        """Create an envelope.

        Args:
            compress: Whether to compress push/pull state on streams. Datagrams are never compressed. LZW
                takes 0.4 ms for a full datagram, a hundred times longer than sending it, and would dominate a
                busy agent's CPU time.
            keyring: The keys; messages are encrypted with the primary key. If None, only plaintext is sent
                and accepted.
            label: The cluster's label, at most 255 bytes, or empty for no label.
            check_label: Whether incoming messages must carry the label. Pass False if a proxy in front of
                this agent checks and removes it, as with memberlist's `SkipInboundLabelCheck`.
            allows_public_peers: Whether the operator accepts plaintext from public addresses.
        """
        self.admits_public = allows_public_peers or keyring is not None
        self.compresses = compress
        self._label = label
        self._header = label if check_label else b""
        self._replays = ReplayWindow()
        self.keyring = keyring
        self.refusals = RejectionCounts()

    def admits(self, host: str) -> bool:
        """Return whether the agent talks to the IP address `host`. Without a key, anyone could join."""
        return self.admits_public or is_private(host)

    @property
    def overhead(self) -> int:
        """The number of bytes that the label and encryption add to each packet."""
        return len(label_header(self._label)) + (self.keyring.overhead if self.keyring is not None else 0)

    @property
    def key_names(self) -> tuple[str, str] | None:
        """The fingerprints of the primary key and of the key that decrypted the latest message.

        None if encryption is off.
        """
        if self.keyring is None:
            return None
        return fingerprint(self.keyring.keys[0]), fingerprint(self.keyring.opened_with)

    @property
    def is_other_key(self) -> bool:
        """Whether the latest message was encrypted with a key other than the primary one."""
        keyring = self.keyring
        return keyring is not None and keyring.opened_with != keyring.keys[0]

    def packet(self, parts: Sequence[bytes], *, crc: bool) -> bytes:
        """Return the datagram that carries `parts`."""
        return seal(
            parts,
            compress=False,
            crc=crc,
            encryption=self.keyring,
            nonce=self._nonce(),
            label=self._label,
        )

    def open_packet(self, datagram: bytes, now: float) -> list[bytes]:
        """Return the messages in a datagram that arrived at `now` (in monotonic seconds).

        Raises:
            RemoteProtocolError: the datagram is malformed, has the wrong label or key, or is a replay. Wrong
                labels and replays are counted in `refusals`.
        """
        try:
            return unseal(
                datagram,
                encryption=self.keyring,
                label=self._label,
                header=self._header,
                replays=self._replays,
                now=now,
            )
        except RemoteProtocolError as error:
            self.refusals.count(error)
            raise

    def stream(self, message: bytes, *, reply: bool) -> bytes:
        """Wrap `message` for sending on a stream, either as the request or as the reply."""
        return seal_stream(
            message,
            compress=self.compresses,
            encryption=self.keyring,
            nonce=self._nonce(),
            label=self._label,
            reply=reply,
        )

    def reader(self, *, reply: bool) -> StreamReader:
        """Return a reader for the request on an incoming stream, or for the reply on an outgoing stream."""
        header = b"" if reply else self._header
        return StreamReader(
            encryption=self.keyring, label=self._label, header=header, replays=self._replays, pauses=True
        )

    def accept(self, reader: StreamReader, now: float) -> None:
        """Remember the nonce of the complete message in `reader`, so that a replay of it is detected.

        Raises:
            ReplayError: a message with the same nonce has already been accepted.
        """
        if reader.nonce:
            self._replays.remember(reader.nonce, now)

    def _nonce(self) -> bytes:
        return os.urandom(NONCE_BYTES) if self.keyring is not None else b""
