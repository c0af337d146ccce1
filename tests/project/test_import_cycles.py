"""There are no import cycles. Imports inside functions and imports for type checking count too."""

from graphlib import CycleError, TopologicalSorter

import grimp
import pytest


def importers_first(graph: grimp.ImportGraph) -> list[str]:
    """Return all modules in topological order, so that each follows the modules that it imports."""
    needs = {module: graph.find_modules_directly_imported_by(module) for module in sorted(graph.modules)}
    return list(TopologicalSorter(needs).static_order())


def test_there_are_no_import_cycles():
    graph = grimp.build_graph("gossip", "lb", exclude_type_checking_imports=False, cache_dir=None)
    assert len(importers_first(graph)) > 200


def test_import_cycle_is_detected():
    graph = grimp.ImportGraph()
    for importer, imported in (("a", "b"), ("b", "c"), ("c", "a")):
        graph.add_import(importer=importer, imported=imported)
    with pytest.raises(CycleError) as caught:
        importers_first(graph)
    assert {"a", "b", "c"} == set(caught.value.args[1])
