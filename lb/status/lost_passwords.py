"""Warns if a change of haproxy.cfg removes a password. It compares the files, not the settings."""

import logging

from lb.haproxy.config.parsed_config import ParsedConfig
from lb.haproxy.render.basic_auth import WHOLE_BACKEND, protected_paths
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
