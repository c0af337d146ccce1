"""Makes a file operation fail."""

import os
from collections.abc import Callable
from typing import NoReturn


def failing(number: int) -> Callable[..., NoReturn]:
    def fail(*_: object, **_more: object) -> NoReturn:
        raise OSError(number, os.strerror(number))

    return fail
