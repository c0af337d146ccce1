"""Runs a Jinja2 template in a sandbox, in which it can print only values that are safe in haproxy.cfg."""

import re
from collections.abc import Mapping
from functools import lru_cache
from traceback import walk_tb

from jinja2 import StrictUndefined, Template, TemplateError, TemplateSyntaxError, Undefined
from jinja2.runtime import Context, Macro
from jinja2.sandbox import SandboxedEnvironment
from markupsafe import Markup

from gossip.errors import ConfigError
from lb.haproxy.render.values import UNPRINTABLE

_SAFE = re.compile(r"[A-Za-z0-9_.:/*@\[\]+=,~-]+")


class _MacroOutput(str):
    """The lines of a macro, whose expressions have each passed `refuse_unsafe`."""

    __slots__ = ()


class _Environment(SandboxedEnvironment):
    def call(self, context: Context, function: object, /, *args: object, **kwargs: object) -> object:
        result = super().call(context, function, *args, **kwargs)
        return _MacroOutput(result) if isinstance(function, Macro) else result


@lru_cache(maxsize=2)  # compiling blocks for tens of milliseconds, and each new certificate makes a renderer
def compile_template(text: str) -> Template:
    """Compile `text`, or raise `ConfigError` if it has a syntax error."""
    environment = _Environment(
        undefined=StrictUndefined,
        # HTML escaping means nothing to HAProxy. `finalize` rejects unsafe values instead.
        autoescape=False,
        trim_blocks=True,
        lstrip_blocks=True,
        keep_trailing_newline=True,
        finalize=refuse_unsafe,
    )
    try:
        return environment.from_string(text)
    except TemplateSyntaxError as error:
        raise ConfigError(f"cannot read the template: line {error.lineno}: {error.message}") from error


def run_template(template: Template, variables: Mapping[str, object]) -> str:
    """Return the output of `template`, or raise `ConfigError` with the line that has failed."""
    try:
        return template.render(**variables)
    except (TemplateError, ArithmeticError, LookupError, TypeError, ValueError) as error:
        line = _template_line(error)
        raise ConfigError(f"cannot render the template: {error} (line {line})") from error


def refuse_unsafe(value: object) -> str:
    """Return `value` as a single safe token. Every expression in a template passes through this check.

    With ``|safe``, a template may print any text except control characters.

    Raises:
        ValueError: `value` is neither an int nor a safe token.
        UndefinedError: `value` is undefined.
    """
    if isinstance(value, Undefined):
        return str(value)  # StrictUndefined raises, and names the missing value
    if type(value) in (int, _MacroOutput):
        return str(value)
    if isinstance(value, Markup) and not UNPRINTABLE.search(value):
        return str(value)
    if type(value) is str and _SAFE.fullmatch(value):
        return value
    raise ValueError(
        f"{value!a:.80} may not be printed: a template may print only integers, and words that contain "
        "no quotes, spaces, '$', ';' or '#'"
    )


def _template_line(error: Exception) -> int:
    """Return the template line that raised `error`. Jinja2 rewrites tracebacks to include that line."""
    frames = walk_tb(error.__traceback__)
    return [0, *(line for frame, line in frames if frame.f_code.co_filename == "<template>")][-1]
