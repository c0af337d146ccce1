"""Who may do what with a file that replaces another one: what the old file had, the new one has.

That is the owner, the group, the mode, the access control list (acl(5)) and all other extended attributes
(xattr(7)), such as the label of SELinux. Where this user may not give away a file, the list lets the old
owner and group in: HAProxy may be one of them.
"""

import errno
import os
import stat
import struct
from contextlib import suppress

ACCESS_LIST = "system.posix_acl_access"
_ABOUT_CONTENT = frozenset(("security.ima", "security.evm"))
"""Attributes that the kernel makes from the content, or from the others."""
_NOT_GIVEN = frozenset((errno.EPERM, errno.EACCES, errno.EOPNOTSUPP, errno.EINVAL))
_VERSION = struct.pack("<I", 2)
_ENTRY = struct.Struct("<HHI")  # whose access, bits as in a mode, and a user or group
_OWNER, _USER, _GROUP, _NAMED_GROUP, _MASK, _OTHER = 0x01, 0x02, 0x04, 0x08, 0x10, 0x20
_NOBODY = 0xFFFFFFFF  # for entries without a user or group
_ALL = 0o7


def copy_access(old: int, new: int) -> tuple[str, ...]:
    """Give the file `new` what `old` has, both by descriptors; its content must be complete.

    Returns:
        What this user may not give to it: "owner", "group", names of attributes.

    Raises:
        OSError: the old owner and group could not be let in.
    """
    wanted = os.fstat(old)
    attributes = _attributes(old)
    access = attributes.pop(ACCESS_LIST, None)
    # While the file is ours: afterwards it would take another capability.
    _set_list(new, access)
    os.fchmod(new, stat.S_IMODE(wanted.st_mode))
    lost = _give_away(new, wanted)
    if lost:
        os.setxattr(new, ACCESS_LIST, _letting_in(access, wanted, lost))
    present = _attributes(new)
    for name, value in attributes.items():
        if present.get(name) != value:
            try:
                os.setxattr(new, name, value)
            except OSError as error:
                if error.errno not in _NOT_GIVEN:
                    raise
                lost.append(name)
    return tuple(lost)


def _attributes(file: int) -> dict[str, bytes]:
    try:
        names = set(os.listxattr(file)) - _ABOUT_CONTENT
        return {name: os.getxattr(file, name) for name in names}
    except OSError:  # this file system has none, or somebody is changing them
        return {}


def _set_list(file: int, access: bytes | None) -> None:
    if access is not None:
        os.setxattr(file, ACCESS_LIST, access)
        return
    with suppress(OSError):  # there is one only if the directory has a default
        os.removexattr(file, ACCESS_LIST)


def _give_away(file: int, wanted: os.stat_result) -> list[str]:
    """Return which of owner and group this user may not set."""
    mine = os.fstat(file)
    lost = []
    for name, has, wants, ids in (
        ("group", mine.st_gid, wanted.st_gid, (-1, wanted.st_gid)),
        ("owner", mine.st_uid, wanted.st_uid, (wanted.st_uid, -1)),
    ):
        if has != wants:
            try:
                os.fchown(file, *ids)
            except PermissionError:
                lost.append(name)
    return lost


def _letting_in(access: bytes | None, wanted: os.stat_result, lost: list[str]) -> bytes:
    """Return the access control list that lets the old owner and group do what they could."""
    mode = wanted.st_mode
    entries = {(_OWNER, _NOBODY): mode >> 6 & _ALL, (_GROUP, _NOBODY): mode >> 3 & _ALL}
    entries[_OTHER, _NOBODY] = mode & _ALL
    if access is not None:
        entries = {(whose, who): bits for whose, bits, who in _ENTRY.iter_unpack(access[len(_VERSION) :])}
    mask = entries.pop((_MASK, _NOBODY), _ALL)
    for whose, who in entries:
        if whose in (_USER, _GROUP, _NAMED_GROUP):
            entries[whose, who] &= mask
    if "owner" in lost:
        entries[_USER, wanted.st_uid] = entries[_OWNER, _NOBODY]
    if "group" in lost:
        named = (_NAMED_GROUP, wanted.st_gid)
        entries[named] = entries.get(named, 0) | entries[_GROUP, _NOBODY]
        entries[_GROUP, _NOBODY] = 0
    entries[_MASK, _NOBODY] = 0
    for (whose, _), bits in entries.items():
        if whose in (_USER, _GROUP, _NAMED_GROUP):
            entries[_MASK, _NOBODY] |= bits
    rows = (_ENTRY.pack(whose, bits, who) for (whose, who), bits in sorted(entries.items()))
    return _VERSION + b"".join(rows)
