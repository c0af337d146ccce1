"""Runs one fuzz target under atheris: ``python -m tests.fuzz.session TARGET FOLDER [FLAGS]``.

An input is a finding if it is slow, or if it makes the parser raise an exception that the target does not
declare. Findings are written to ``FOLDER/findings``, one per code location, and fuzzing continues. libFuzzer
itself ends the process if an input exceeds the hard limit on time or memory.
"""

import hashlib
import importlib
import logging
import sys
import traceback
from pathlib import Path
from time import thread_time

import atheris

from tests.fuzz.target import TARGETS

MODULES = ("core", "agent", "balancer")
SLOW = 1.0
"""CPU seconds above which an input is a finding. Instrumented code runs five times slower than normal."""


class Session:
    """Feeds inputs to one target and saves the findings."""

    def __init__(self, name: str, findings: Path) -> None:
        self._target = TARGETS[name]
        self._findings = findings

    def try_input(self, data: bytes) -> None:
        """Run the target on `data`, and save `data` if it is a finding."""
        start = thread_time()
        try:
            self._target.read(data)
        except self._target.refusals:
            pass
        except Exception as error:
            frame = traceback.extract_tb(error.__traceback__)[-1]
            self._keep(
                data, f"{type(error).__name__} in {frame.filename}:{frame.lineno}", traceback.format_exc()
            )
        if thread_time() - start > SLOW:
            self._keep(data, "slow", f"{thread_time() - start:.1f} s for {len(data)} bytes\n")

    def _keep(self, data: bytes, where: str, text: str) -> None:
        mark = hashlib.sha256(where.encode()).hexdigest()[:8]
        known = self._findings / mark
        if not known.exists() or len(data) < known.stat().st_size:
            known.write_bytes(data)
            known.with_suffix(".txt").write_text(f"{where}\n{data[:200]!r}\n\n{text}", errors="replace")


def main(name: str, folder: Path, flags: list[str]) -> None:
    """Fuzz a target until a limit in the libFuzzer `flags` is reached."""
    with atheris.instrument_imports(include=["gossip", "lb"]):
        for module in MODULES:
            importlib.import_module(f"tests.fuzz.{module}")
    logging.disable()
    corpus, findings = folder / "corpus", folder / "findings"
    for path in (corpus, findings):
        path.mkdir(parents=True, exist_ok=True)
    for number, seed in enumerate(TARGETS[name].seeds()):
        (corpus / f"seed-{number}").write_bytes(seed)
    atheris.Setup([sys.argv[0], str(corpus), *flags], Session(name, findings).try_input)
    atheris.Fuzz()


if __name__ == "__main__":
    main(sys.argv[1], Path(sys.argv[2]), sys.argv[3:])
