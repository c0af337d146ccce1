"""Provides a stub `pkg_resources`, which `serfclient` imports but Python 3.12 environments no longer have."""

import importlib.metadata
import importlib.util
import sys
from types import ModuleType

if importlib.util.find_spec("pkg_resources") is None:
    stub = ModuleType("pkg_resources")
    stub.get_distribution = importlib.metadata.distribution  # type: ignore[attr-defined]
    sys.modules["pkg_resources"] = stub
