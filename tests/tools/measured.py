"""A pytest plugin for `own_coverage.py` that traces only imports and the bodies of tests.

Code is three times slower while it is traced, so pytest itself and tests marked `rounds` are not traced.
"""

import sys

import pytest

_follow = sys.gettrace()


def pytest_collection_finish():
    """Stop tracing after collection. The imports during collection count as covered."""
    sys.settrace(None)


@pytest.hookimpl(wrapper=True)
def pytest_pyfunc_call(pyfuncitem):
    """Trace one test, unless it is marked `rounds` because other tests cover the same lines."""
    if not pyfuncitem.get_closest_marker("rounds"):
        sys.settrace(_follow)
    try:
        return (yield)
    finally:
        sys.settrace(None)


def pytest_unconfigure():
    """Resume tracing, because coverage warns if tracing is off when the process exits."""
    sys.settrace(_follow)
