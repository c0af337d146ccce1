"""Copies and narrows the permissions of open files.

Copying the ownership and the permissions covers the owner, the group, the mode, the ACL (acl(5)) and all
other extended attributes (xattr(7)), such as the SELinux label. If this process may not change the owner or
group, it adds ACL entries that give the old owner and group the same access, because HAProxy may run as one
of them.
"""

import errno
import os
import stat
import struct
from contextlib import suppress

ACCESS_LIST = "system.posix_acl_access"
_COMPUTED_ATTRIBUTES = frozenset(("security.ima", "security.evm"))
"""Attributes that the kernel computes from the content or from other attributes. They are not copied."""
_NOT_PERMITTED = frozenset((errno.EPERM, errno.EACCES, errno.EOPNOTSUPP, errno.EINVAL))
_VERSION = struct.pack("<I", 2)
_ENTRY = struct.Struct("<HHI")  # tag, permission bits, user or group ID
_OWNER, _USER, _GROUP, _NAMED_GROUP, _MASK, _OTHER = 0x01, 0x02, 0x04, 0x08, 0x10, 0x20
_MASKED = (_USER, _GROUP, _NAMED_GROUP)
_NO_ID = 0xFFFFFFFF  # for entries without a user or group
_READ, _ALL = 0o4, 0o7

_Entries = dict[tuple[int, int], int]
"""The permission bits of an ACL without its mask, by tag and user or group ID."""


def copy_permissions(old: int, new: int) -> tuple[str, ...]:
    """Copy ownership and permissions from descriptor `old` to `new`, which must be fully written.

    Returns:
        What this process was not permitted to copy: "owner", "group", or names of attributes.

    Raises:
        OSError: the old owner and group could not be given access.
    """
    wanted = os.fstat(old)
    attributes = _attributes(old)
    acl = attributes.pop(ACCESS_LIST, None)
    # Set the ACL and mode before the owner. Afterwards, setting them would need another capability.
    _set_acl(new, acl)
    os.fchmod(new, stat.S_IMODE(wanted.st_mode))
    lost = _change_owner(new, wanted)
    if lost:
        os.setxattr(new, ACCESS_LIST, _acl_for_old_owner(acl, wanted, lost))
    present = _attributes(new)
    for name, value in attributes.items():
        if present.get(name) != value:
            try:
                os.setxattr(new, name, value)
            except OSError as error:
                if error.errno not in _NOT_PERMITTED:
                    raise
                lost.append(name)
    return tuple(lost)


def hide_from_others(file: int, *, reader: int) -> bool:
    """Take all access to the descriptor `file` away from other users, except reading by the user `reader`.

    Return False, and take nothing away, if this process or the file system cannot do that.
    """
    found = os.fstat(file)
    try:
        if reader != found.st_uid:
            entries = _entries(_attributes(file).get(ACCESS_LIST), found.st_mode)
            entries[_USER, reader] = entries.get((_USER, reader), 0) | _READ
            os.setxattr(file, ACCESS_LIST, _encode(entries))
        os.fchmod(file, stat.S_IMODE(os.fstat(file).st_mode) & ~stat.S_IRWXO)
    except OSError:
        return False
    return True


def _attributes(file: int) -> dict[str, bytes]:
    with suppress(OSError):  # the file system has no extended attributes, or they are being changed
        names = set(os.listxattr(file)) - _COMPUTED_ATTRIBUTES
        return {name: os.getxattr(file, name) for name in names}
    return {}


def _set_acl(file: int, acl: bytes | None) -> None:
    if acl is not None:
        os.setxattr(file, ACCESS_LIST, acl)
        return
    with suppress(OSError):  # the file has an ACL only if it inherited the directory's default ACL
        os.removexattr(file, ACCESS_LIST)


def _change_owner(file: int, wanted: os.stat_result) -> list[str]:
    """Set the owner and group. Return those of "owner" and "group" that this process may not set."""
    current = os.fstat(file)
    lost = []
    for name, has, wants, ids in (
        ("group", current.st_gid, wanted.st_gid, (-1, wanted.st_gid)),
        ("owner", current.st_uid, wanted.st_uid, (wanted.st_uid, -1)),
    ):
        if has != wants:
            try:
                os.fchown(file, *ids)
            except PermissionError:
                lost.append(name)
    return lost


def _acl_for_old_owner(acl: bytes | None, wanted: os.stat_result, lost: list[str]) -> bytes:
    """Return an ACL that gives the old owner and group the access that they had."""
    entries = _entries(acl, wanted.st_mode)
    if "owner" in lost:
        entries[_USER, wanted.st_uid] = entries[_OWNER, _NO_ID]
    if "group" in lost:
        named = (_NAMED_GROUP, wanted.st_gid)
        entries[named] = entries.get(named, 0) | entries[_GROUP, _NO_ID]
        entries[_GROUP, _NO_ID] = 0
    return _encode(entries)


def _entries(acl: bytes | None, mode: int) -> _Entries:
    """Return the permissions that `acl`, or else `mode`, grants."""
    if acl is None:
        shifts = {_OWNER: 6, _GROUP: 3, _OTHER: 0}
        return {(tag, _NO_ID): mode >> shift & _ALL for tag, shift in shifts.items()}
    entries = {(tag, qualifier): bits for tag, bits, qualifier in _ENTRY.iter_unpack(acl[len(_VERSION) :])}
    mask = entries.pop((_MASK, _NO_ID), _ALL)
    return {key: bits & mask if key[0] in _MASKED else bits for key, bits in entries.items()}


def _encode(entries: _Entries) -> bytes:
    """Return the ACL that grants `entries`, with a mask that takes nothing away."""
    mask = 0
    for (tag, _), bits in entries.items():
        if tag in _MASKED:
            mask |= bits
    rows = sorted({**entries, (_MASK, _NO_ID): mask}.items())
    return _VERSION + b"".join(_ENTRY.pack(tag, bits, qualifier) for (tag, qualifier), bits in rows)
