"""Decides whether a running HAProxy can go from one crt-list to another without a reload. No I/O.

The Runtime API replaces only the content of a certificate. The worker keeps the order and the SNI filters of
the list that it has loaded. So these must stay the same, as must each certificate's names and key type.
"""

from collections.abc import Callable

from lb.certificates.copies import TEMPORARY_NAME
from lb.certificates.crt_list import Entries
from lb.certificates.pem import KeyPair, fingerprint
from lb.certificates.published import Replacement


def find_replacements(
    running: Entries, desired: Entries, load: Callable[[str], KeyPair | None], *, is_certain: bool
) -> list[Replacement] | None:
    """Return what turns the list `running` into the list `desired`, or None if that needs a reload.

    `load` returns the content of a combined file by its name, or None. Without `is_certain`, the worker may
    have other versions of the certificates in `running`, so the unchanged certificates are replaced too.
    """
    filters = [frozenset(each) for each in desired.values()]
    if not filters or filters != [frozenset(each) for each in running.values()]:
        return None
    replacements = []
    for position, (old_path, new_path) in enumerate(zip(running, desired, strict=True)):
        if old_path == new_path and (is_certain or new_path.name == TEMPORARY_NAME):
            continue
        old, new = load(old_path.name), load(new_path.name)
        if old is None or new is None or old.key_type != new.key_type or set(old.names) != set(new.names):
            return None
        replacements.append(Replacement(position, filters[position], new.pem, fingerprint(new)))
    return replacements
