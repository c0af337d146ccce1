"""The instruments and the result handling of the Serf comparison. `make bench` runs the comparison."""

import subprocess
from io import BytesIO
from xml.etree.ElementTree import fromstring

import pytest

from benchmarks import release
from benchmarks.comparison import __main__ as command
from benchmarks.comparison import guard, page
from benchmarks.comparison.__main__ import Run, main
from benchmarks.comparison.agent_log import AgentLog
from benchmarks.comparison.contender import ALIVE, FAILED, OURS, SERF, UPDATED, Contender
from benchmarks.comparison.figures import NEVER
from benchmarks.comparison.namespace import isolating_command
from benchmarks.comparison.picture import picture
from benchmarks.comparison.plans import ALONE, PLANS, select
from benchmarks.comparison.results import Origin, Results, Row, TrialResult
from benchmarks.comparison.scenarios import SAMPLES
from benchmarks.comparison.trial import Trial
from tests.support.releases import LAST_VERSION

ORIGIN = Origin("2026-01-05", "abc1234", "2 cores")
OUR_LINE = (
    'ts=2026-01-05T10:00:00.000Z level=info logger=gossip.agent msg="member {}" member={} addr=10.0.0.1:7946'
)
SERFS_LINE = "    2026/01/05 10:00:00 [INFO] serf: EventMember{}: {} 10.0.0.1"


def log_of(program: str, *lines: str) -> AgentLog:
    text = "".join(f"{line}\n" for line in lines)
    log = AgentLog(Contender(program), "n1", BytesIO(text.encode()))
    log.close()
    return log


@pytest.mark.parametrize(
    ("program", "line", "joined", "failed", "left"),
    [
        ("/venv/bin/gossip", OUR_LINE, "joined", "failed", "left"),
        ("serf", SERFS_LINE, "Join", "Failed", "Leave"),
    ],
)
def test_log_parser_tracks_alive_members_and_failures(program, line, joined, failed, left):
    events = [(joined, "n1"), (joined, "n2"), (joined, "n3"), (joined, "n4"), (failed, "n2"), (left, "n3")]
    log = log_of(program, "starting", *(line.format(*each) for each in events), line.format(joined, "n2"))
    assert log.alive == {"n2", "n4"}
    assert log.failures == ["n2"]
    assert log.since("n2", ALIVE, after=log.since("n2", FAILED)) == log.changed_at
    assert log.since("n4", FAILED) is None


def test_log_tail_keeps_the_last_lines():
    assert log_of("gossip", "a", "b", "c", "address in use").tail == "b\nc\naddress in use"


def test_later_tag_change_does_not_hide_the_time_of_an_earlier_one():
    log = log_of("serf")
    for now in (1.5, 4.5):
        log.parse_line(SERFS_LINE.format("Update", "n2").encode(), now)
    assert [log.since("n2", UPDATED, after) for after in (1.0, 4.0, 7.0)] == [1.5, 4.5, None]


@pytest.mark.system
@pytest.mark.serf
@pytest.mark.haproxy
@pytest.mark.needs("netns", "setpriv")
@pytest.mark.timeout(300)
@pytest.mark.parametrize(("contender", "reloads"), [(OURS, 0), (SERF, 1)], ids=["ours", "serf"])
def test_trial_sees_each_change_reach_real_agents_and_haproxy(contender, reloads):
    samples = list(Trial("guard", 4).run(contender, isolating_command(), limit=280.0))
    measured = {figure for figure, value in samples if 0 < value < NEVER}
    assert measured >= guard.FACTORS.keys() - {"start"}
    assert min(value for figure, value in samples if figure == "reloads") == reloads


@pytest.mark.system
@pytest.mark.haproxy
@pytest.mark.needs("netns", "setpriv", "iptables")
@pytest.mark.parametrize(
    ("peer", "failed"), [("gossip", ["alone"]), pytest.param("serf", [], marks=pytest.mark.soak)]
)
def test_program_that_fails_does_not_lose_the_samples_of_the_other(tmp_path, peer, failed):
    (tmp_path / peer).symlink_to("/bin/false")
    assert Run(tmp_path, Contender(str(tmp_path / peer)), minutes=5).measure({"alone": ALONE}) == failed
    results = Results(tmp_path, ["alone"])
    assert results.incomplete == failed
    assert len(results.rows["start"].ours) == SAMPLES


@pytest.fixture
def measured(tmp_path):
    """Return a function that makes results: Serf's samples are 1, 9 and 2, and ours are multiples."""

    def measure(**ratios: float) -> Results:
        trial = TrialResult("trial", ORIGIN, 8, is_complete=True)
        for figure, ratio in ratios.items():
            trial.peer[figure] = [1.0, 9.0, 2.0]
            trial.ours[figure] = [value * ratio for value in trial.peer[figure]]
        trial.store(tmp_path)
        return Results(tmp_path, ["trial"])

    return measure


def test_tables_have_medians_worst_samples_totals_and_timeouts(measured):
    results = measured(leave_swap=0.5, crash_swap=1.0, reloads=0.0)
    results.rows["crash_swap"].ours[0] = NEVER
    assert page.tables(results).splitlines()[2:] == [
        "| graceful leave, ms | 8 | 1000 | 4500 | 2000 | 9000 | 0.50 | 3 |",
        "| killed process, s | 8 | 9.00 | 1 timed out | 2.00 | 9.00 | 4.50 | 3 |",
        "| changes that reloaded HAProxy | 8 | 0 |  | 12 |  |  | 3 |",
    ]


@pytest.mark.parametrize("peer", [[], [0.0], [NEVER]])
def test_there_is_no_ratio_to_a_missing_or_timed_out_peer(peer):
    assert Row(8, [1.0], peer).ratio is None


def test_picture_shows_wins_losses_and_conditions(measured):
    results = measured(leave_swap=0.02, crowd=NEVER)
    results.rows = {"start": Row(1, [30.0], [1.0]), **results.rows}
    svg = picture(results)
    texts = {element.text for element in fromstring(svg)}
    assert {"graceful leave", "40 ms", "2000 ms", "0.02", "30", str(ORIGIN)} <= texts
    assert "8 real agents" in svg


def store_crowd(directory, name, seconds, *, origin=ORIGIN, is_complete=True):
    TrialResult(name, origin, 200, {"crowd": [seconds]}, {"crowd": [1.0]}, is_complete).store(directory)


def test_repeated_trial_replaces_only_its_own_samples_and_names_its_origin(tmp_path):
    later = Origin("2026-01-06", "def5678", "2 cores")
    store_crowd(tmp_path, "crowd-1", NEVER)
    store_crowd(tmp_path, "crowd-2", 2.0)
    store_crowd(tmp_path, "crowd-2", 3.0, origin=later)
    results = Results(tmp_path, ["crowd-1", "crowd-2", "crowd-3"])
    assert results.rows["crowd"].ours == [NEVER, 3.0]
    assert results.origin == f"{ORIGIN}; {later}"
    assert results.incomplete == ["crowd-3"]


def test_failed_repetition_keeps_the_complete_result(tmp_path):
    store_crowd(tmp_path, "crowd-1", 2.0)
    store_crowd(tmp_path, "crowd-1", 3.0, is_complete=False)
    assert Results(tmp_path, ["crowd-1"]).rows["crowd"].ours == [2.0]


def test_other_size_applies_to_clusters_but_not_to_the_single_agent():
    assert select(PLANS["bench"], ["alone", "crowd-2"], 16) == {"alone": ALONE, "crowd-2": Trial("crowd", 16)}


@pytest.mark.parametrize(
    ("arguments", "problem"),
    [
        ("--only alone --agents 32", "always has one agent"),
        ("--only haproxy --agents 2", "from 4 to 1000"),
        ("--only everything", "choose from alone, broadcasts"),
        ("--minutes 0", "more than 0"),
        ("--against /nonexistent/gossip", "not on the PATH"),
    ],
)
def test_impossible_request_is_one_line_and_exit_code_2(arguments, problem, capsys):
    assert main(arguments.split()) == 2
    (line,) = capsys.readouterr().err.splitlines()
    assert problem in line


@pytest.mark.parametrize(
    ("ours", "problem"),
    [
        ([11, 11, 12, 13, 14, 14], ""),
        ([10, 11, 12, 90, 90, 90], ""),  # one of the two rounds was disturbed
        ([10, 22, 22, 22, 23, 24], "join: 2.00 times the last release's, but the limit is 1.5"),
        ([10, 11, *[NEVER] * 4], "join: not measured, or timed out"),
        ([], "join: not measured, or timed out"),
    ],
)
def test_guard_reports_a_lasting_change_but_not_noise(measured, ours, problem):
    results = measured(**dict.fromkeys(guard.FACTORS, 1.0))
    results.rows["join"] = Row(8, ours, [3, 10, 11, 11, 12, 70])
    assert "".join(guard.worse(results)) == problem


@pytest.mark.system
@pytest.mark.needs("history")
def test_peer_of_the_guard_is_the_release_and_not_the_working_tree(tmp_path):
    program = release.install(tmp_path)
    for each in (program, f"{program}-lb"):
        assert subprocess.check_output([each, "--version"], text=True).startswith(LAST_VERSION)


def test_run_rewrites_only_its_own_section_of_the_results_page(measured, tmp_path):
    original, copy = page.PAGE.read_text(), tmp_path / "results.md"
    copy.write_text(original)
    page.write(measured(leave=0.5), copy)
    page.write(Results(tmp_path, ["trial"]), copy)
    text = copy.read_text()
    assert text.count("| graceful leave, ms | 8 | 1000 |") == 1
    assert text.partition(page.BEGIN)[0] == original.partition(page.BEGIN)[0]
    assert text.partition(page.END)[2] == original.partition(page.END)[2]


@pytest.fixture
def published(tmp_path, monkeypatch):
    """Redirect the stored results to `tmp_path`, and return a list of the results that get published."""
    results = []
    monkeypatch.setattr(command, "SAMPLE_DIRECTORY", tmp_path)
    monkeypatch.setattr(page, "PICTURE", tmp_path / "picture.svg")
    monkeypatch.setattr(page, "write", results.append)
    return results


def test_only_a_complete_benchmark_changes_the_docs(tmp_path, published):
    store_crowd(tmp_path / "bench", "alone", 1.0)
    assert main(["--kept", "--only", "alone"]) == 1
    assert not published
    for name in PLANS["bench"]:
        store_crowd(tmp_path / "bench", name, 1.0)
    assert main(["--kept"]) == 0
    assert published


@pytest.mark.parametrize(("count", "exit_code"), [(1, 0), (3, 0), (4, 1)])
def test_few_trials_that_serf_did_not_finish_are_named_and_published(
    tmp_path, published, capsys, count, exit_code
):
    names = list(PLANS["bench"])
    for name in names[:count]:
        TrialResult(name, ORIGIN, 1, {"start": [1.0]}, lacks_only_serf=True).store(tmp_path / "bench")
    for name in names[count:]:
        store_crowd(tmp_path / "bench", name, 1.0)
    assert main(["--kept"]) == exit_code
    assert bool(published) == (exit_code == 0)
    assert "Serf did not finish `alone`" in capsys.readouterr().out


@pytest.mark.system
def test_short_comparison_checks_the_simulator_and_publishes_nothing(tmp_path, published):
    directory = tmp_path / "converge-8"
    real = {"join": [0.09], "tags": [0.2], "crash_file": [5.0], "vanish_swap": [NEVER]}
    TrialResult("converge", ORIGIN, 8, real, real, is_complete=True).store(directory)
    assert main(["converge", "--kept"]) == 0
    rows = (directory / "converge.md").read_text().splitlines()[-len(real) :]
    assert [row.split()[-2] for row in rows] == ["yes", "no", "yes", "no"]
    assert "tag change" in (directory / "converge.svg").read_text()
    assert not published
