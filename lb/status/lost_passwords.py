"""Warns if a change of haproxy.cfg removes or restores a password. It compares files, not settings."""

import logging

from lb.haproxy.config.parsed_config import ParsedConfig
from lb.haproxy.render.basic_auth import WHOLE_BACKEND, password_digests, protected_paths
from lb.haproxy.render.routes import is_below

log = logging.getLogger("lb")

RESTORE_SETTING = "if that is a mistake, restore basic_auth in the settings"


def warn_about_lost_passwords(
    before: ParsedConfig | None, after: ParsedConfig | None, do: str = RESTORE_SETTING
) -> tuple[str, ...]:
    """Log each backend that `after` protects less than `before`, and return the warnings for a command."""
    if before is None or after is None:
        return ()
    warnings = []
    for name, proxy in before.proxies.items():
        kept = protected_paths(after.proxies.get(name))
        lost = [path for path in protected_paths(proxy) if not any(is_below(path, each) for each in kept)]
        if not lost:
            continue
        paths = ", ".join(lost)
        if WHOLE_BACKEND in lost:
            paths = f"all paths except {', '.join(kept)}" if kept else "all paths"
        extra = {"backend": name, "paths": paths, "do": do}
        log.warning("the new configuration removes a password", extra=extra)
        warnings.append(f"the new configuration removes the password of backend {name} from {paths}; {do}")
    return tuple(warnings)


def warn_about_old_passwords(before: ParsedConfig | None, older: ParsedConfig, do: str) -> tuple[str, ...]:
    """Log each backend where `older` admits credentials that `before` rejects, and return the warnings."""
    warnings = []
    for name, proxy in before.proxies.items() if before else ():
        current = password_digests(proxy)
        if current and password_digests(older.proxies.get(name)) - current:
            log.warning("the rollback restores an earlier password", extra={"backend": name, "do": do})
            warnings.append(f"the rollback restores an earlier password of backend {name}; {do}")
    return tuple(warnings)
