"""Renders the built-in template at the cost of the servers that have changed.

Jinja2's sandbox takes about 30 µs for each ``server`` line. But the built-in template prints each server's
values on one line, and makes no decision based on them. So the template is expanded once, with a placeholder
server in each backend, and the servers' values are filled in afterwards. A custom template may do anything
with the servers, so it is always expanded in full.
"""

import re
from collections.abc import Callable, Mapping

from lb.policy.plan import Backend, Plan, Server


def server_variables(server: Server) -> Mapping[str, object]:
    """Return what a template knows about `server`."""
    return {"name": server.name, "address": server.address, "id": server.id, "weight": server.weight}


def placeholder_server(token: str) -> Mapping[str, object]:
    """Return the variables of the placeholder server. `token` must not occur in any setting."""
    return {key: f"{token}.{key}" for key in ("name", "address", "id", "weight")}


class Frame:
    """The built-in template, expanded for one list of backends.

    `text` has one `placeholder_server` in each backend, and `token` in place of the plan's digest. `finalize`
    turns a value into the text to print, as it does for the template.
    """

    def __init__(self, text: str, token: str, finalize: Callable[[object], str]) -> None:
        self._token = token
        self._finalize = finalize
        pieces = re.split(rf"^(.*{token}\.address.*\n)", text, flags=re.MULTILINE)
        self._fixed = pieces[::2]
        self._formats = [re.sub(rf"{token}\.([a-z]+)", r"{\1}", line) for line in pieces[1::2]]
        self._last: dict[str, tuple[Backend, Mapping[Server, str], str]] = {}  # each backend's lines and text

    def fill(self, plan: Plan) -> str:
        """Return the text for `plan`, which must have the backends of this frame.

        Raises:
            ValueError: `finalize` rejects a value.
        """
        parts = [self._fixed[0].replace(self._token, plan.digest)]
        for backend, line, fixed in zip(plan.backends, self._formats, self._fixed[1:], strict=True):
            parts += (self._server_lines(backend, line) if backend.servers else "", fixed)
        return "".join(parts)

    def _server_lines(self, backend: Backend, line: str) -> str:
        previous, known, text = self._last.get(backend.name, (None, {}, ""))
        if backend != previous:
            lines = [known.get(server) or self._format(line, server) for server in backend.servers]
            text = "".join(lines)
            self._last[backend.name] = backend, dict(zip(backend.servers, lines, strict=True)), text
        return text

    def _format(self, line: str, server: Server) -> str:
        return line.format_map({key: self._finalize(each) for key, each in server_variables(server).items()})
