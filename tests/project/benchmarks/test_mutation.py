"""The mutation tester, run on a tiny project, and the rules that the ablation disables."""

import ast
import re
import shutil
import subprocess
import sys

import pytest

from benchmarks.mutation.ablation import RULES
from benchmarks.mutation.mutants import mutants_of
from benchmarks.mutation.sandbox import ROOT

pytestmark = pytest.mark.system

MODULE = """\
def reset(state):
    state["tested"] = 0
    state["untested"] = 0

def greet():
    print("hello")

def empty(items):
    while items:
        items.pop()

def clean(path, is_ours):
    if is_ours:
        path.unlink()

def default():
    return True

DEFAULT = default()
"""
TESTS = """\
import pathlib, subprocess, sys
from lb.tiny import DEFAULT, clean, empty, reset

def test_constant():
    assert DEFAULT

def test_reset():
    reset(state := {{}})
    assert "tested" in state

def test_that_fails_without_a_mutant():
    reset({{}})
    assert "benchmarks.mutation.fork_server" not in sys.modules

def test_subprocess():
    assert subprocess.check_output([sys.executable, "-ES", "-c", "import lb.tiny; lb.tiny.greet()"])

def test_loop():
    empty([1])

def test_clean():
    clean(pathlib.Path("{outside}"), False)
"""


@pytest.fixture
def project(tmp_path):
    """Provide a git repository with the tool, MODULE and TESTS. The file `outside` is next to it."""
    root = tmp_path / "project"
    shutil.copytree(ROOT / "benchmarks/mutation", root / "benchmarks/mutation")
    files = {
        "../outside": "",
        ".gitignore": "build\n__pycache__\n",
        "lb/__init__.py": "",
        "lb/tiny.py": MODULE,
        "conftest.py": "def pytest_addoption(parser): parser.addoption('--isolate', action='store_true')",
        "tests/unit/test_tiny.py": TESTS.format(outside=tmp_path / "outside"),
    }
    for name, text in files.items():
        (root / name).parent.mkdir(parents=True, exist_ok=True)
        (root / name).write_text(text)
    for command in ("init", "add .", "-c user.name=test -c user.email=test@example.com commit -m start"):
        subprocess.run(["git", *command.split()], cwd=root, check=True, capture_output=True)
    return root


def mutate(project, *arguments):
    command = [sys.executable, "-m", "benchmarks.mutation", "--tests=tests/unit", *arguments]
    return subprocess.run(command, cwd=project, capture_output=True, text=True, check=False)


def lines_of(verdict, ended):
    return sorted(map(int, re.findall(rf"^{verdict} +lb/tiny.py:(\d+)", ended.stdout, re.MULTILINE)))


@pytest.mark.needs("git", "netns")
@pytest.mark.skipif(ROOT.is_relative_to("/tmp"), reason="the tiny project's sandbox would hide this Python")
def test_only_untested_lines_survive_and_no_mutant_reaches_outside(project):
    ended = mutate(project, "lb")
    assert lines_of("killed", ended) == [2, 6, 10, 13, 17], ended.stderr
    assert lines_of("SURVIVED", ended) == [3, 13, 14]
    assert ended.returncode == 1
    assert (project / "../outside").exists()
    assert (project / "lb/tiny.py").read_text() == MODULE

    (project / "lb/tiny.py").write_text("\n" + MODULE.replace("hello", "good morning"))
    ended = mutate(project)
    assert lines_of("killed", ended) == [7]
    assert "recording" not in ended.stderr
    assert ended.returncode == 0


@pytest.mark.needs("git")
@pytest.mark.parametrize(
    "argument", ["nowhere", "--since=nowhere", "--tests=nowhere", "--count=0", "--jobs=0"]
)
def test_invalid_argument_is_reported_in_one_line(project, argument):
    ended = mutate(project, argument)
    assert ended.returncode == 2
    (line,) = ended.stderr.splitlines()
    assert argument.rpartition("=")[2] in line


@pytest.mark.parametrize(
    ("statement", "expected"),
    [
        ("a.clear()", ["pass"]),
        ("a.b, a.c = 0, None", ["_unused0, a.c = (0, None)", "a.b, _unused1 = (0, None)"]),
        ("return 'ä' and b", ["return b", "return 'ä'"]),
        ("return (a +\n b)", ["return a", "return b"]),
        ("return [*a, *b]", ["return [*b]", "return [*a]"]),
        ("return a in (b, c)", ["return a in (c,)", "return a in (b,)"]),
        ("return f(a, mode=b)", ["return f(a)"]),
        ("return [a for a in b if a]", ["return [a for a in b]"]),
        ("a: int | None = b", []),
    ],
)
def test_mutants_of_a_statement(statement, expected):
    source = f"def f():\n    {statement}\n"
    mutated = [mutant.mutated_source() for mutant in mutants_of("module.py", source)]
    assert [ast.unparse(ast.parse(text).body[0].body) for text in mutated] == expected
    assert all(text.count("\n") == source.count("\n") for text in mutated)


@pytest.mark.parametrize("rule", RULES, ids=lambda rule: rule.name)
def test_each_rule_of_the_balancer_can_be_switched_off(rule):
    compile(rule.disabled_in((ROOT / rule.module).read_text()), rule.module, "exec")


@pytest.mark.parametrize("rule", [rule for rule in RULES if rule.tests], ids=lambda rule: rule.name)
def test_the_tests_that_a_rule_cites_exist(rule):
    file, _, word = rule.tests.partition(" -k ")
    assert re.search(rf"def test_\w*{word}", (ROOT / file).read_text())
