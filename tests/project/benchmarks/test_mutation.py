"""The parts of the mutation tester that run no tests. Complete mutation runs are started manually."""

import re
from random import Random

import pytest

from benchmarks.mutation.bugs import BUGS, Bug, BugGoneError
from benchmarks.mutation.detectors import failed_tests, is_named, last_line
from benchmarks.mutation.equivalents import why_equivalent
from benchmarks.mutation.journal import Finding, Journal
from benchmarks.mutation.mutants import Candidate, can_matter, changed_lines, in_random_order
from benchmarks.mutation.rules import RULES
from benchmarks.mutation.table import deliberate_lines, random_lines, share
from benchmarks.mutation.tree import ROOT

pytestmark = pytest.mark.system

PYTEST_OUTPUT = """\
.F.
=== short test summary info ===
FAILED tests/unit/swim/test_state.py::test_one - assert 1 == 2
FAILED tests/unit/swim/test_state.py::test_many[a b] - ValueError: x
FAILED tests/unit/swim/test_state.py::test_many[c] - ValueError: x
ERROR tests/unit/serf/test_node.py - ImportError
2 failed
"""


def finding(name="gossip/swim/state.py:1:2 op 0", before="a < b", after="a <= b", **caught):
    return Finding("abc", name, before, after, caught, 1.0)


# --- deliberate bugs --------------------------------------------------------------------------------------


def test_there_are_at_least_eight_bugs_with_unique_names():
    assert len({bug.name for bug in BUGS}) == len(BUGS) >= 8


@pytest.mark.parametrize("rule", RULES, ids=lambda rule: rule.name)
def test_each_rule_of_the_balancer_can_be_switched_off(rule):
    compile(rule.put_into((ROOT / rule.module).read_text()), rule.module, "exec")


@pytest.mark.parametrize("rule", [rule for rule in RULES if rule.tests], ids=lambda rule: rule.name)
def test_the_tests_that_a_rule_cites_exist(rule):
    file, _, word = rule.tests.partition(" -k ")
    assert re.search(rf"def test_\w*{word}", (ROOT / file).read_text())


@pytest.mark.parametrize(("text", "times"), [("x = 2", 0), ("x = 1; x = 1", 2)])
def test_bug_raises_an_error_unless_its_code_occurs_exactly_once(text, times):
    bug = Bug("one more", "some/module.py", "x = 1", "x = 2")
    with pytest.raises(BugGoneError, match=rf"'one more' into some/module.py.*{times} times"):
        bug.put_into(text)


# --- equivalent mutants -----------------------------------------------------------------------------------


@pytest.mark.parametrize(
    ("before", "after"),
    [
        ("class A(Struct, frozen=True, gc=False):", "class A(Struct, frozen=True, gc=True):"),
        ("if row.state is State.LEFT:", "if row.state == State.LEFT:"),
        ("if a is not Stage.IN and b is Stage.OUT:", "if a != Stage.IN and b is Stage.OUT:"),
        ("if a is not Stage.IN and b is Stage.OUT:", "if a is not Stage.IN and b == Stage.OUT:"),
    ],
)
def test_equivalent_mutant_is_recognised(before, after):
    assert why_equivalent(before, after)


@pytest.mark.parametrize(
    ("before", "after"),
    [
        ("class A(Struct, frozen=True, gc=False):", "class A(Struct, frozen=False, gc=False):"),
        ("if row.state is State.LEFT:", "if row.state >= State.LEFT:"),
        ("if row.state is State.LEFT:", "if row.state is not State.LEFT:"),
        ("if a is not Stage.IN:", "if a == Stage.IN:"),
        ("if member is me:", "if member == me:"),
        ("if a < b:", "if a <= b:"),
    ],
)
def test_mutant_that_may_change_behaviour_is_not_called_equivalent(before, after):
    assert why_equivalent(before, after) is None


# --- random mutants ---------------------------------------------------------------------------------------


def candidates(*places_and_counts):
    return [
        Candidate("m.py", (line, 0), (line, 1), "op", number)
        for line, count in places_and_counts
        for number in range(count)
    ]


def test_every_location_is_used_once_before_any_is_used_twice():
    drawn = list(in_random_order(candidates((1, 12), (2, 1), (3, 2)), Random(7)))
    assert {c.start[0] for c in drawn[:3]} == {1, 2, 3}
    assert {c.start[0] for c in drawn[3:5]} == {1, 3}
    assert sorted(drawn) == candidates((1, 12), (2, 1), (3, 2))


def test_order_of_mutants_depends_only_on_the_seed():
    found = candidates(*((line, 3) for line in range(50)))
    first, again, other = (list(in_random_order(found, Random(seed))) for seed in (1, 1, 2))
    assert first == again != other


@pytest.mark.parametrize(
    ("original", "mutant"),
    [
        ("def f(x: int | None) -> A | B: pass", "def f(x: int - None) -> A * B: pass"),
        ("x: int | None = 1", "x: int & None = 1"),
        ("Message = Ping | Ack | Nack", "Message = Ping + Ack | Nack"),
        ("if TYPE_CHECKING:\n    import a", "if not TYPE_CHECKING:\n    import a"),
    ],
)
def test_type_only_changes_are_skipped(original, mutant):
    assert not can_matter(original, mutant)


@pytest.mark.parametrize(
    ("original", "mutant"),
    [
        ("x = a | b", "x = a & b"),
        ("LIMIT = A | B", "LIMIT = A & B"),
        ("x: int = 1", "x: int = 2"),
        ("class A:\n    @property\n    def f(self): pass", "class A:\n    def f(self): pass"),
        ("x = 1", "x = = 1"),
    ],
)
def test_changes_to_executed_code_are_kept(original, mutant):
    assert can_matter(original, mutant)


def test_only_lines_that_differ_are_shown():
    assert changed_lines("a\n  b\nc\n", "a\n  d\nc\n") == ("b", "d")
    assert changed_lines("a\n  b\nc\n", "a\nc\n") == ("b", "")


# --- detector output ---------------------------------------------------------------------------------------


def test_parametrized_failures_are_listed_once():
    assert failed_tests(PYTEST_OUTPUT) == (
        "tests/unit/swim/test_state.py::test_one",
        "tests/unit/swim/test_state.py::test_many",
        "tests/unit/serf/test_node.py",
    )


def test_summary_without_failures_gives_no_test_names():
    assert failed_tests("3 passed") == ()


@pytest.mark.parametrize(
    ("by", "named"),
    [
        ("tests/a::b", True),
        ("seed 3: x", True),
        ("pytest's exit code 3", False),
        ("no end within 9 s", False),
    ],
)
def test_is_named_accepts_tests_and_seeds_but_not_hangs_or_crashes(by, named):
    assert is_named(by) is named


def test_last_line_skips_blank_lines():
    assert last_line("Traceback\nValueError: x\n\n") == "ValueError: x"
    assert last_line("") == "no output"


# --- journal ----------------------------------------------------------------------------------------------


def test_findings_are_persisted_per_commit(tmp_path):
    path = tmp_path / "journal"
    known = finding(swim=("t",), serf=())
    Journal(path).add(known)
    found = Journal(path).get("abc", known.name)
    assert found is not None
    assert found.killer == "swim"
    assert Journal(path).get("abd", known.name) is None


def test_without_a_file_findings_are_kept_in_memory():
    journal = Journal(None)
    journal.add(finding())
    assert journal.get("abc", finding().name) == finding()


# --- tables -----------------------------------------------------------------------------------------------


def test_deliberate_bug_row_shows_test_counts_and_swarm_result():
    rows = list(
        deliberate_lines(
            [
                finding("forget", core=("tests/a", "tests/b"), swarm=("seed 3: the core agrees",)),
                finding("skip", core=(), swarm=()),
                finding("loop", core=("no end within 9 s",), swarm=()),
            ],
            ("core",),
            "swarm",
        )
    )
    assert rows[2:] == [
        "| forget | 2 | `tests/a` | seed 3: the core agrees |",
        "| skip | 0 | **none** | **nothing** |",
        "| loop | no end within 9 s | **none** | **nothing** |",
    ]


def test_survivors_are_listed_and_counted_as_unexplained():
    rows = list(
        random_lines([finding(swim=("tests/t",)), finding("gossip/swim/state.py:3:2 op 0", "a | b", swim=())])
    )
    assert "| swim | 1 |" in rows
    assert "| nobody: unexplained | 1 |" in rows
    assert "1 of 2 mutants killed (50.0 %)." in rows
    assert "| state.py | 2 | 1 |" in rows
    assert "| state.py:3 | `a \\| b` | `a <= b` | **unexplained** |" in rows
    assert rows[-1] == "| state.py:1 | `a < b` | `a <= b` | `tests/t` |"


def test_equivalent_survivor_is_listed_with_its_reason():
    rows = list(random_lines([finding(before="gc=False", after="gc=True", swim=())]))
    assert "| nobody: equivalent | 1 |" in rows
    assert "| nobody: unexplained | 0 |" in rows
    assert any("equivalent: the garbage collector" in row for row in rows)


def test_survivor_table_is_omitted_without_survivors():
    assert not any("survivor" in row for row in random_lines([finding(swim=("tests/t",))]))


def test_equivalents_are_not_counted_as_killed():
    assert share(10, 2, 1) == "8 of 10 mutants killed (80.0 %); of the 9 not known to be equivalent 88.9 %."


def test_share_avoids_division_by_zero_if_all_mutants_are_equivalent():
    assert share(2, 2, 2) == "0 of 2 mutants killed (0.0 %)."
