import click
import pytest
from hypothesis import given
from hypothesis import strategies as st

from gossip.cli.commands.event import event
from gossip.cli.commands.query import query
from gossip.cli.go_flags import PayloadCommand, SerfCommand


@click.command(cls=SerfCommand)
@click.option("--rpc-addr", default="")
@click.option("--tag", multiple=True)
@click.option("--detailed", is_flag=True)
@click.option("-v", "--verbose", is_flag=True)
@click.option("--record/--no-record", default=None)
@click.argument("rest", nargs=-1)
def command(**values):
    return values


def parsed(*words):
    return command.main(list(words), standalone_mode=False)


@pytest.mark.parametrize(
    "words",
    [
        ("--rpc-addr", "a:1"),
        ("--rpc-addr=a:1",),
        ("-rpc-addr", "a:1"),
        ("-rpc-addr=a:1",),
    ],
)
def test_a_value_may_follow_either_spelling_in_either_way(words):
    assert parsed(*words)["rpc_addr"] == "a:1"


def test_repeated_flags_keep_their_order():
    assert parsed("-tag", "a=1", "--tag=b=2", "-tag=c=3")["tag"] == ("a=1", "b=2", "c=3")


@pytest.mark.parametrize("word", ["-detailed", "--detailed", "-detailed=true", "--detailed=1", "-detailed=T"])
def test_a_switch_is_on(word):
    assert parsed(word)["detailed"]


@pytest.mark.parametrize("word", ["-detailed=false", "--detailed=0", "-detailed=F"])
def test_a_switch_may_be_turned_off(word):
    assert not parsed(word)["detailed"]


@pytest.mark.parametrize(
    ("words", "value"),
    [
        ((), None),
        (("-record",), True),
        (("-record=false",), False),
        (("-no-record",), False),
        (("--no-record=f",), True),
        (("-record=false", "-record=true"), True),
        (("-record=true", "-record=false"), False),
    ],
)
def test_a_switch_with_an_opposite_may_be_off_on_and_not_given(words, value):
    assert parsed(*words)["record"] is value


def test_switch_rejects_a_non_boolean_value():
    with pytest.raises(click.UsageError, match="--detailed=maybe is neither true nor false"):
        parsed("-detailed=maybe")


def test_a_value_that_looks_like_a_flag_is_still_the_value():
    assert parsed("-rpc-addr", "-detailed") == parsed("--rpc-addr=-detailed")


def test_an_empty_value_is_a_value():
    assert parsed("-rpc-addr=", "x")["rest"] == ("x",)
    assert parsed("-rpc-addr", "", "x")["rest"] == ("x",)


def test_a_flag_whose_value_is_missing_is_named():
    with pytest.raises(click.UsageError, match="'--rpc-addr' requires an argument"):
        parsed("-rpc-addr")


def test_an_unknown_flag_is_named_in_full():
    with pytest.raises(click.NoSuchOption, match="--bogus"):
        parsed("-bogus=1")


def test_one_letter_flags_are_unchanged():
    assert parsed("-v")["verbose"]


def test_flags_may_come_after_arguments():
    values = parsed("node", "-detailed", "other")
    assert values["detailed"]
    assert values["rest"] == ("node", "other")


def test_after_two_dashes_nothing_is_a_flag():
    assert parsed("--", "-detailed", "--tag")["rest"] == ("-detailed", "--tag")


def test_a_lone_dash_is_an_argument():
    assert parsed("-")["rest"] == ("-",)


@click.command(cls=PayloadCommand)
@click.option("--rpc-addr", default="")
@click.option("--coalesce/--no-coalesce", default=True)
@click.argument("name")
@click.argument("payload", default="")
def send(name, payload, rpc_addr, coalesce):
    return name, payload, rpc_addr, coalesce


@pytest.mark.parametrize(
    ("line", "expected"),
    [
        ("name --- -rpc-addr a", ("name", "---", "a", True)),
        ("name -rpc-addr a -1", ("name", "-1", "a", True)),
        ("name -.5", ("name", "-.5", "", True)),
        ("name xrpc-addr", ("name", "xrpc-addr", "", True)),
        ("name -", ("name", "-", "", True)),
        ("name -----BEGIN", ("name", "-----BEGIN", "", True)),
        ("name -- --force", ("name", "--force", "", True)),
        ("-- name -x=1", ("name", "-x=1", "", True)),
        ("name -- \N{EM DASH}and", ("name", "\N{EM DASH}and", "", True)),
        ("name text -coalesce=false", ("name", "text", "", False)),
        ("name --no-coalesce", ("name", "", "", False)),
        ("name --rpc-addr=a text", ("name", "text", "a", True)),
        ("name -- --no-coalesce", ("name", "--no-coalesce", "", True)),
    ],
)
def test_payload_may_begin_with_a_dash_and_known_flags_stay_flags(line, expected):
    assert send.main(line.split(), standalone_mode=False) == expected


@pytest.mark.parametrize("line", ["--typo name", "name text --typo", "name --typo text", "name -1 --typo"])
def test_unknown_flag_that_cannot_be_the_payload_is_named(line):
    with pytest.raises(click.UsageError, match="--typo"):
        send.main(line.split(), standalone_mode=False)


@pytest.mark.parametrize(
    "typo",
    [
        "--nodes=web-1",
        "-nodes=web-1",
        "---node=web-1",
        "--node web-1",
        "--node:web-1",
        "--web",
        "-x",
        "--\N{CYRILLIC SMALL LETTER EN}ode=web-1",
        "\N{EN DASH}node=web-1",
        "\N{EM DASH}node=web-1",
    ],
)
@pytest.mark.parametrize("command", [event, query])
def test_mistyped_flag_is_not_sent_as_the_payload(command, typo):
    with pytest.raises(
        click.UsageError, match=r"^unknown flag .*: if this is the payload, put -- before it$"
    ):
        command.make_context(command.name, ["restart", typo])


WORDS = st.text(alphabet="-=rpcadtg detailed", max_size=12) | st.sampled_from(
    ["--", "-tag", "-rpc-addr", "-detailed"]
)


@given(st.lists(WORDS, max_size=6))
def test_parser_raises_only_usage_errors(words):
    try:
        values = parsed(*words)
    except click.UsageError:
        return
    assert values == 0 or set(values) == {"rpc_addr", "tag", "detailed", "verbose", "record", "rest"}
