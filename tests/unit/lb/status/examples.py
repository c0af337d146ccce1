"""Builds examples of the status and its parts."""

from lb.policy.assessment import AssessedPoll
from lb.policy.error_rate import ErrorRates
from lb.status.backends import BackendJudge

EXAMPLES = {"str": "ok", "int": 1, "float": 1.0, "bool": False}
MAPS = ("kept_servers", "drifted", "refused", "failed_balancers", "counts", "from_haproxy")


def example(shape, key=""):
    """Return a value with a shape that `tests.compat.surface` has recorded."""
    if isinstance(shape, str):
        return EXAMPLES[shape]
    if not shape:
        return {} if key in MAPS else None
    if "list of" in shape:
        return [example(shape["list of"])] if shape["list of"] else []
    return example(shape["each"]) if "each" in shape else {k: example(v, k) for k, v in shape.items()}


def health_of(names, view, **facts):
    """Return the health of backends that have had no traffic."""
    rates = ErrorRates()
    return BackendJudge(rates).health(names, AssessedPoll(rates, view, 0), **facts)
