"""A contract for import-linter, whose own wildcards cannot match the beginning of a module's name."""

from grimp import ImportGraph
from importlinter import Contract, ContractCheck, output


class NoImportsOfTests(Contract):
    """No module imports a ``test_*.py``. What tests share belongs in a module without tests."""

    def check(self, graph: ImportGraph, verbose: bool) -> ContractCheck:
        tests = (module for module in graph.modules if module.rpartition(".")[2].startswith("test_"))
        imports = [
            (importer, test) for test in tests for importer in graph.find_modules_that_directly_import(test)
        ]
        return ContractCheck(kept=not imports, metadata={"imports": sorted(imports)})

    def render_broken_contract(self, check: ContractCheck) -> None:
        for importer, test in check.metadata["imports"]:
            output.print_error(f"{importer} imports {test}: move the shared code to a module without tests")
