"""Builds an example of any type of the status."""

EXAMPLES = {"str": "ok", "int": 1, "float": 1.0, "bool": False}
MAPS = ("kept_servers", "drifted", "refused", "failed_balancers", "counts")


def example(shape, key=""):
    """Return a value with a shape that `tests.compat.surface` has recorded."""
    if isinstance(shape, str):
        return EXAMPLES[shape]
    if not shape:
        return {} if key in MAPS else None
    if "list of" in shape:
        return [example(shape["list of"])] if shape["list of"] else []
    return example(shape["each"]) if "each" in shape else {k: example(v, k) for k, v in shape.items()}
