"""Finds what a released interface had, and today's interface lacks or has changed."""

import inspect
import json
from collections.abc import Iterator


def differences(then: object, now: object, path: str) -> Iterator[tuple[str, object]]:
    """Yield the path and the current value of everything that has changed or was removed."""
    if isinstance(then, dict):
        for key, value in then.items():
            if isinstance(now, dict) and key in now:
                yield from differences(value, now[key], f"{path}/{key}")
            else:
                yield f"{path}/{key}", "removed"
    elif isinstance(then, list):
        if not isinstance(now, list) or not all(item in now for item in then):
            yield path, now
    elif isinstance(then, str) and isinstance(now, str) and then.startswith("{") and now.startswith("{"):
        yield from differences(json.loads(then), json.loads(now), path)  # a table may have gained keys
    elif isinstance(then, str) and then.startswith("("):
        if not isinstance(now, str) or not accepts(now, then):
            yield path, now
    elif now != then:
        yield path, now


def parse_signature(text: str) -> inspect.Signature:
    """Return the signature that `surface.calls` has described as `text`."""
    return inspect.signature(eval(f"lambda {text[1:-1]}: 0"))


def accepts(now: str, then: str) -> bool:
    """Return whether the signature `now` accepts every call that the signature `then` accepted."""
    present, earlier = parse_signature(now), parse_signature(then)
    for call in calls_of(earlier):
        try:
            bound = present.bind(*call.args, **call.kwargs)
        except TypeError:
            return False
        if not call.arguments.items() <= bound.arguments.items():
            return False
    return True


def calls_of(signature: inspect.Signature) -> Iterator[inspect.BoundArguments]:
    """Yield three calls: all arguments by position, all by keyword, and only the required arguments."""
    each = signature.parameters.values()
    places = [one.name for one in each if one.kind in (one.POSITIONAL_ONLY, one.POSITIONAL_OR_KEYWORD)]
    only_named = {one.name: one.name for one in each if one.kind is one.KEYWORD_ONLY}
    yield signature.bind(*places, **only_named)
    if not any(one.kind is one.POSITIONAL_ONLY for one in each):
        yield signature.bind(**{name: name for name in places}, **only_named)
    needed = [one for one in each if one.default is one.empty and one.name in (*places, *only_named)]
    by_place = [one.name for one in needed if one.name in places]
    yield signature.bind(*by_place, **{one.name: one.name for one in needed if one.name in only_named})
