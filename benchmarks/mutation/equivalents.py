"""Recognises equivalent mutants: changes that no test can detect, because behaviour stays the same.

Each kind of equivalent mutant is recognised by its syntax, so the rules apply to any line of any module.
"""

import re

IDENTITY = re.compile(r"\bis (not )?(?=[A-Z]\w*\.[A-Z_]+\b)")
"""Matches an `is` or `is not` comparison with an enum member."""


def why_equivalent(before: str, after: str) -> str | None:
    """Return why changing the line `before` to `after` has no effect, or None if no reason is known."""
    if after == before.replace("gc=False", "gc=True"):
        return "the garbage collector tracks the object, which only costs time"
    for found in IDENTITY.finditer(before):
        equality = "!= " if found[1] else "== "
        if after == before[: found.start()] + equality + before[found.end() :]:
            return "enum members are singletons"
    return None
