"""Shell scripts with odd but ordinary arguments get from gossip's commands what they get from Serf's."""

import os
import pty
import shlex
import subprocess
from contextlib import suppress

import pytest

from tests.support.agents import OURS, SERF, agents
from tests.support.waiting import TIMEOUT

pytestmark = pytest.mark.serf

LONG = pytest.mark.system
ODD_TEXT = r"$(printf 'a\tb\302\240c\342\200\215d')"
"""A tab, a no-break space and a zero-width joiner."""
ODD_BYTES = r"$(printf 'a\tb\r\n\033[1mc\377\n\nd')"
ECHO = "ask -no-ack echo"
SCRIPTS = {
    "tab in a response": f'{ECHO} "$(printf "4\\tdata")" | grep ^Response | cut -f2',
    "any bytes in a response": f'{ECHO} "{ODD_BYTES}"',
    "yaml as a query's payload": f'{ECHO} "$(printf -- "---\\nversion: 2")"',
    "yaml as an event's payload": 'send release "$(printf -- "---\\nversion: 2")"',
    "odd tag": f'serf tags -set "t={ODD_TEXT}"; serf members; serf info | grep -a "t = a";'
    " serf tags -delete t",
}
LONG_SCRIPTS = {
    "payloads with dashes": "for each in -1 -0.5 '- item' -----BEGIN -; do send dash \"$each\"; done",
    "payloads like flags": 'for each in -x -hello --force -a=b; do send -- dash "$each"; done',
    "name after two dashes": "send -- -name -payload",
    "odd event names": f"serf event ''; serf event 'a b' ''; serf event \"{ODD_TEXT}\"",
    "odd query name": f'serf query -timeout=300ms "{ODD_TEXT}"',
    "empty response": "serf query -timeout=300ms -no-ack echo ''",
    "response as JSON": "ask -format=json echo \"$(printf 'a\\tb <é>')\"",
    "filters": "serf members -name='(?i)N[[:digit:]]' -status=alive; serf members -name=other",
    "tag values": "for each in '' -1 x=y 'a b' 1,2; do serf tags -set \"t=$each\"; serf members; done;"
    " serf tags -delete t",
    "reader that exits early": "serf info | head -1",
    "join": 'serf join "n1/${SERF_RPC_ADDR%:*}" "${SERF_RPC_ADDR%:*}:1"',
    "force-leave": "serf force-leave -prune 'no such member'",
    "rtt": "serf rtt n1 n1 | cut -d: -f1",
    "keys": "serf keys -list | awk '/]$/ {print $1}'; serf keygen | base64 -d | wc -c",
    "reachability": "serf reachability | tail -1",
}
PRELUDE = """
serf() {{ timeout 20 {program} "$@"; }}
send() {{
    serf event -coalesce=false "$@"
    for _ in $(seq 1200); do [ -e received ] && break; sleep 0.05; done
    cat received && rm received
}}
ask() {{
    for timeout in {timeouts}; do
        serf query -timeout=$timeout "$@" >asked
        grep -aqE "from 'n1'|\\"n1\\":" asked && break
    done
    cat asked
}}
"""
QUERY_TIMEOUTS = ("300ms", "2s", "15s")
"""On a busy machine, a response can miss its query's timeout. Only a query without a response is repeated."""


@pytest.fixture(scope="module")
def pair(tmp_path_factory):
    """An agent of each program, with the same name and handlers."""
    folder = tmp_path_factory.mktemp("scripts")
    save = f"cd {folder}; cat >new; mv new received"
    flags = (
        "-event-handler=query:echo=cat",
        f"-event-handler=user:release,user:dash,user:-name={save}",
        "-encrypt=AAECAwQFBgcICQoLDA0ODw==",
    )
    with agents(folder) as cluster:
        yield [cluster.start(each, "n1", *flags, log_name=each[-1]) for each in (SERF, OURS)]


def outcome(agent, script, stdout=subprocess.PIPE):
    """Return the exit code and output of `script`, in which `serf` is the agent's own program."""
    prelude = PRELUDE.format(program=shlex.join(agent.program), timeouts=" ".join(QUERY_TIMEOUTS))
    environment = os.environ | {"SERF_RPC_ADDR": agent.rpc}
    command = ["sh", "-ec", prelude + script]
    done = subprocess.run(
        command, stdout=stdout, cwd=agent.log.parent, env=environment, timeout=2 * TIMEOUT, check=False
    )
    return done.returncode, (done.stdout or b"").replace(agent.host.encode(), b"HOST")


@pytest.mark.parametrize(
    "script",
    [
        *(pytest.param(script, id=name) for name, script in SCRIPTS.items()),
        *(pytest.param(script, id=name, marks=LONG) for name, script in LONG_SCRIPTS.items()),
    ],
)
def test_script_has_the_same_outcome(pair, script):
    serfs, ours = (outcome(agent, script) for agent in pair)
    assert serfs[0] == 0
    assert ours == serfs


def on_a_terminal(agent, script):
    screen, terminal = pty.openpty()
    outcome(agent, script, terminal)
    os.close(terminal)
    shown = b""
    with suppress(OSError):  # reading a closed terminal raises EIO
        while data := os.read(screen, 4096):
            shown += data
    os.close(screen)
    return shown.decode().replace("\r\n", "\n")


def test_terminal_gets_control_characters_escaped(pair):
    queries = (f'serf query -timeout={each} -no-ack echo "{ODD_BYTES}"' for each in QUERY_TIMEOUTS)
    shown = next(text for query in queries if "'n1'" in (text := on_a_terminal(pair[1], query)))
    assert "'n1': a\\tb\\r\n\\x1b[1mc\\xff\n\nd\n" in shown
    assert "'a\\tb\\u00a0c\\u200dd'" in on_a_terminal(pair[1], f'serf event "{ODD_TEXT}"')


def test_surplus_argument_is_an_error_and_not_ignored(pair):
    assert [outcome(agent, "serf tags -delete a b")[0] for agent in pair] == [0, 2]


@LONG
def test_vertical_bar_stays_in_its_tag(pair):
    script = "serf tags -set 't=a|b' >/dev/null; serf members | cut -d= -f2; serf tags -delete t >/dev/null"
    assert [outcome(agent, script)[1] for agent in pair] == [b"a  b\n", b"a|b\n"]
