"""The types of the settings that a program may give in more than one form.

At run time, each name is the type of the validated value. For a type checker, it is a descriptor: the
constructor of `AgentConfig` accepts all documented forms, and reading the field gives the validated type.
"""

from typing import TYPE_CHECKING

from gossip.settings.duration import Seconds

if TYPE_CHECKING:
    from collections.abc import Mapping, Sequence
    from os import PathLike
    from typing import Generic, TypeVar

    Validated = TypeVar("Validated")
    Given = TypeVar("Given")

    class _Field(Generic[Validated, Given]):
        def __get__(self, instance: object, owner: type) -> Validated: ...
        def __set__(self, instance: object, value: Given) -> None: ...

    TextList = _Field[tuple[str, ...], str | Sequence[str]]
    TextTable = _Field[dict[str, str], Mapping[str, str | int] | Sequence[str]]
    Duration = _Field[Seconds, float | str]
    FilePath = _Field[str, str | PathLike[str]]
else:
    TextList = tuple[str, ...]
    TextTable = dict[str, str]
    Duration = Seconds
    FilePath = str
