"""Fuzzes all parsers, or only the named ones: ``FUZZ_SECONDS=60 python -m tests.fuzz [TARGET…]``.

Each target runs in its own process with time and memory limits, and prints one summary line. Corpora and
findings are stored in ``.fuzz``, so that the next run continues from them. The exit code is 1 if there are
any findings, or if a target has tried no input.
"""

import os
import re
import subprocess
import sys
from math import ceil
from pathlib import Path
from time import monotonic

from tests.fuzz import agent, balancer, core  # noqa: F401 - they fill the table of targets
from tests.fuzz.target import TARGETS

ROOT = Path(__file__).resolve().parents[2]
FOLDER = ROOT / ".fuzz"
MEMORY_MB = 1024
INPUT_TIMEOUT = 10
"""Timeout in seconds for one input. libFuzzer ends the process when it is exceeded."""
SLACK = 60
"""Extra seconds allowed for a process to start and to run its initial corpus."""
TRIED = re.compile(rb"^(?:Done |#)(\d+)", re.MULTILINE)
MEGABYTES = re.compile(rb"rss: (\d+)Mb")


def fuzz(name: str, seconds: int) -> tuple[int, int, int]:
    """Fuzz a target; return how many inputs were tried, the megabytes used, and the number of findings."""
    folder, end, tried, memory = FOLDER / name, monotonic() + seconds, 0, 0
    folder.mkdir(parents=True, exist_ok=True)
    while (left := ceil(end - monotonic())) > 0:
        flags = (
            f"-max_total_time={left}",
            f"-rss_limit_mb={MEMORY_MB}",
            f"-timeout={INPUT_TIMEOUT}",
            "-max_len=20000",
        )
        command = (sys.executable, "-m", "tests.fuzz.session", name, str(folder), *flags)
        with (folder / "log").open("w+b") as log:
            try:
                done = subprocess.run(
                    [*command, f"-artifact_prefix={folder}/findings/"],
                    cwd=ROOT, stdout=log, stderr=log, timeout=left + SLACK, check=False,
                ).returncode  # fmt: skip
            except subprocess.TimeoutExpired:
                done = 0
            log.seek(0)
            output = log.read()
            tried += max(map(int, TRIED.findall(output)), default=0)
            memory = max(memory, *map(int, MEGABYTES.findall(output)), 0)
        if not tried:
            break  # the fuzzer cannot start
        if done == 0:
            break  # time is up; any other exit means an input hit a limit, so restart for the remaining time
    return tried, memory, sum(not path.suffix for path in (folder / "findings").glob("*"))


def main(names: list[str]) -> int:
    """Fuzz the targets in `names`, or all targets if `names` is empty."""
    seconds = int(os.environ.get("FUZZ_SECONDS", "60"))
    has_failed = False
    for name in names or TARGETS:
        tried, memory, findings = fuzz(name, seconds)
        where = ""
        if findings or not tried:
            has_failed = True
            details = FOLDER / name / ("findings" if findings else "log")
            where = f": see {os.path.relpath(details)}"
        sys.stdout.write(f"{name:22} {tried:9,} inputs {memory:5} MB {findings:3} findings{where}\n")
        sys.stdout.flush()
    return 1 if has_failed else 0


if __name__ == "__main__":
    sys.exit(main(sys.argv[1:]))
