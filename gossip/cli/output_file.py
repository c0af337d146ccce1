"""A click parameter type for an output file, which reports an unwritable path before the command starts."""

import os
from pathlib import Path

import click

from gossip.errors import CommandFailedError, os_reason
from gossip.system.atomic_file import path_exists


class OutputFile(click.Path):
    """The path of a file that is writable or can be created."""

    def __init__(self) -> None:
        super().__init__(dir_okay=False, writable=True, path_type=Path)

    def convert(
        self, value: str | os.PathLike[str], param: click.Parameter | None, ctx: click.Context | None
    ) -> Path:
        """Return `value` as a path."""
        path = Path(os.fsdecode(super().convert(value, param, ctx)))
        try:
            if path_exists(path):
                return path
        except OSError as error:
            self.fail(f"File '{path}' cannot be written: {error.strerror}.", param, ctx)
        if not path.parent.is_dir():
            self.fail(f"Directory '{path.parent}' does not exist.", param, ctx)
        if not os.access(path.parent, os.W_OK | os.X_OK):
            self.fail(f"Directory '{path.parent}' is not writable.", param, ctx)
        return path


def write_output(path: Path, text: str) -> None:
    """Write `text` to an output file, or raise CommandFailedError."""
    try:
        path.write_text(text, encoding="utf-8")
    except OSError as error:
        raise CommandFailedError(f"cannot write {path}: {os_reason(error)}") from None
