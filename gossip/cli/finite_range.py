"""A click parameter type for finite numbers.

click's own range accepts NaN, because NaN is neither below nor above a bound.
"""

from math import isfinite

import click


class FiniteRange(click.FloatRange):
    """A finite number within a range."""

    def convert(self, value: object, param: click.Parameter | None, ctx: click.Context | None) -> float:
        """Return `value` as a number."""
        number: float = super().convert(value, param, ctx)  # type: ignore[arg-type]  # click declares float but passes a string
        if not isfinite(number):
            self.fail(f"{value} is not a finite number.", param, ctx)
        return number
