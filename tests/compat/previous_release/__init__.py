"""``make compat``: the previous release's own tests, run against this checkout."""
