"""Which of the application's processes get a signal."""

from signal import SIGINT, SIGQUIT, SIGTERM

import pytest
from hypothesis import given
from hypothesis import strategies as st

from gossip.run.recipients import Process, Recipients

SHELL = ["/bin/sh", "-c", "prepare && server"]


def mask(*numbers):
    return sum(1 << number - 1 for number in numbers)


@pytest.mark.parametrize(
    ("arguments", "is_shell"),
    [
        (SHELL, True),
        (["-bash"], True),
        (["/bin/busybox", "ash"], True),
        (["busybox", "httpd"], False),
        (["nginx: master process nginx"], False),
        (["python3", "sh"], False),
        ([], False),
    ],
)
def test_shell_is_recognized_by_its_program(arguments, is_shell):
    assert Process(2, 1, arguments).is_shell is is_shell


def test_server_under_shells_gets_the_signal_and_its_workers_do_not():
    processes = [
        Process(2, 1, SHELL),
        Process(3, 2, ["bash", "start.sh"]),
        Process(4, 3, ["gunicorn"]),
        Process(5, 4, ["gunicorn"]),
    ]
    recipients = Recipients(processes, 2, SIGQUIT)
    assert recipients.programs == [4]
    assert recipients.shells == [(2, SIGTERM), (3, SIGTERM)]


def test_script_with_a_trap_passes_the_signal_on_itself():
    processes = [Process(2, 1, SHELL, caught=mask(SIGTERM)), Process(3, 2, ["server"])]
    assert Recipients(processes, 2, SIGTERM).programs == [2]


def test_scripts_trap_for_sigterm_does_not_run_for_another_signal():
    processes = [Process(2, 1, SHELL, caught=mask(SIGTERM, SIGINT)), Process(3, 2, ["server"])]
    recipients = Recipients(processes, 2, SIGINT)
    assert (recipients.programs, recipients.shells) == ([3], [(2, SIGINT)])


def test_later_commands_of_a_pipeline_get_no_signal():
    processes = [
        Process(2, 1, SHELL),
        Process(3, 2, ["server"], output_pipe="pipe:[7]"),
        Process(4, 2, ["tee"], input_pipe="pipe:[7]"),
    ]
    recipients = Recipients(processes, 2, SIGTERM)
    assert (recipients.programs, recipients.filters) == ([3], [4])


def test_background_command_that_ignores_the_signal_is_listed_separately():
    processes = [Process(2, 1, SHELL), Process(3, 2, ["cron"], ignored=mask(SIGINT, SIGQUIT))]
    assert Recipients(processes, 2, SIGQUIT).background == [3]
    assert Recipients(processes, 2, SIGTERM).programs == [3]


def test_without_a_process_table_the_started_process_gets_the_signal():
    assert Recipients([], 2, SIGTERM).programs == [2]


@st.composite
def process_trees(draw):
    masks = st.sampled_from([0, mask(SIGTERM), mask(SIGINT, SIGQUIT)])
    pipes = st.sampled_from(["", "", "pipe:[1]"])
    details = st.tuples(st.sampled_from([SHELL, SHELL, ["server"]]), masks, masks, pipes, pipes)
    count = draw(st.integers(1, 8))
    return [Process(pid, draw(st.integers(0, pid - 1)), *draw(details)) for pid in range(1, count + 1)]


@given(process_trees(), st.sampled_from([SIGTERM, SIGINT, SIGQUIT]))
def test_each_child_of_an_ended_shell_is_listed_once_and_no_other_descendant(processes, number):
    recipients = Recipients(processes, 1, number)
    shells = [pid for pid, _ in recipients.shells]
    listed = [*shells, *recipients.programs, *recipients.background, *recipients.filters]
    assert sorted(listed) == [1, *(process.pid for process in processes if process.parent in shells)]
    assert all(processes[pid - 1].is_shell for pid in shells)


@pytest.mark.parametrize(
    ("server_output", "shell_input", "filters"),
    [(None, "", [3]), (None, "pipe:[7]", []), ("pipe:[8]", "", [])],
    ids=["hidden-writer", "input-of-the-container", "here-document"],
)
def test_command_is_a_filter_if_another_command_may_write_its_input(server_output, shell_input, filters):
    processes = [
        Process(1, 0, SHELL, input_pipe=shell_input),
        Process(2, 1, ["server"], input_pipe=None, output_pipe=server_output),
        Process(3, 1, ["tee"], input_pipe="pipe:[7]"),
    ]
    assert Recipients(processes, 1, SIGTERM).filters == filters
