"""The small JSON files in which one run of gossip-lb leaves its state for the next run."""

from typing import Generic, TypeVar

import msgspec

from lb.state_files.directory import Directory, SwapError

MAX_STATE_BYTES = 4 * 1024 * 1024

Value = TypeVar("Value")


class StateFile(Generic[Value]):
    """The file `name` in `directory`, which holds one value of the type `kind`. All methods block."""

    def __init__(self, directory: Directory, name: str, kind: type[Value]) -> None:
        self._directory = directory
        self._name = name
        self._kind = kind

    def load(self) -> Value | None:
        """Return the stored value, or None if the file does not exist.

        Raises:
            SwapError: the file cannot be read, is larger than `MAX_STATE_BYTES`, or is damaged.
        """
        content = self._directory.read(self._name, MAX_STATE_BYTES)
        try:
            return None if content is None else msgspec.json.decode(content, type=self._kind)
        except (msgspec.MsgspecError, ValueError, RecursionError) as error:
            raise SwapError(f"cannot read {self._directory.path / self._name}: {error}") from None

    def save(self, value: Value) -> None:
        """Replace the stored value atomically.

        Raises:
            SwapError: the file cannot be written. The previous value is kept.
        """
        self._directory.write(self._name, msgspec.json.encode(value) + b"\n")

    def remove(self) -> None:
        """Delete the file, if it exists.

        Raises:
            OSError: the file cannot be deleted.
        """
        (self._directory.path / self._name).unlink(missing_ok=True)
