"""Replay protection for encrypted messages (docs/protocol 4.4). memberlist has no such check.

Each encrypted packet and stream frame carries a nonce of twelve random bytes, which no sender uses twice. A
repeated nonce therefore identifies a duplicate. The duplicate comes either from the network, or from an
attacker who lacks the key and can only resend recorded messages. Duplicates are dropped and counted.

A nonce is recorded only after its message has been decrypted successfully. Otherwise an attacker could copy a
nonce from the wire into a forged packet that arrives first, and the genuine packet would be dropped.
"""

from gossip.errors import RemoteProtocolError

REPLAY_SECONDS = 30.0
"""A nonce is remembered for at least this many seconds, unless more than `MAX_NONCES` messages arrive in that
time.
"""

MAX_NONCES = 16_384
"""The maximum number of nonces in each of the two generations. This is enough for 546 messages per second."""


class ReplayError(RemoteProtocolError):
    """An encrypted message whose nonce was seen before."""


class ReplayWindow:
    """The nonces of the last 30 to 60 seconds.

    The nonces are kept in two sets, called generations. When the newer generation is old or full, the older
    generation is discarded and a new one begins.
    """

    __slots__ = ("_began", "_newer", "_older")

    def __init__(self) -> None:
        self._newer: set[bytes] = set()
        self._older: set[bytes] = set()
        self._began = 0.0  # when the newer generation began

    def __len__(self) -> int:
        """Return how many nonces are remembered."""
        return len(self._newer) + len(self._older)

    def refuse_known(self, nonce: bytes) -> None:
        """Reject a `nonce` that was seen before. Call this before the more expensive decryption.

        Raises:
            ReplayError: the nonce was seen before.
        """
        if nonce in self._newer or nonce in self._older:
            raise ReplayError("encrypted message repeated: its nonce was seen before")

    def remember(self, nonce: bytes, now: float) -> None:
        """Record the `nonce` of a message that was decrypted at `now`, in monotonic seconds.

        Raises:
            ReplayError: the nonce is already recorded, because a duplicate was decrypted in the meantime.
        """
        self.refuse_known(nonce)
        if now - self._began >= REPLAY_SECONDS or len(self._newer) >= MAX_NONCES:
            # After two full windows, the nonces of the newer generation have expired as well.
            self._older = self._newer if now - self._began < 2 * REPLAY_SECONDS else set()
            self._newer = set()
            self._began = now
        self._newer.add(nonce)
