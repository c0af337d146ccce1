"""Adding servers to a user-managed haproxy.cfg preserves the operator's lines and gives a valid file."""

import re

import pytest
from hypothesis import example, given
from hypothesis import strategies as st

from gossip.errors import ConfigError
from lb.haproxy.config.managed_block import remove_managed_blocks
from lb.haproxy.config.parser import DIGEST_VARIABLE, file_digest, find_digest, is_unedited_generated
from lb.haproxy.render.managed_block_renderer import ManagedBlockRenderer
from lb.haproxy.render.render_config import RenderConfig
from lb.policy.plan import Plan, PlanConfig, Registration, make_plan
from tests.unit.lb.render.sample_configs import ORDINARY, plan, rendered

lines_of_people = st.sampled_from(
    [
        *(
            "",
            "# a comment",
            "\t",
            "    balance first",
            "\tserver own 10.9.9.9:80",
            "    mode tcp",
            "retries 1",
        ),
        *(
            ".if defined(X)",
            ".endif",
            "backend other",
            "defaults",
            "frontend f",
            "global",
            "listen l",
            "\xe9\x80",
        ),
        *(
            "    http-request deny if TRUE",
            "    default-server check",
            "option httpchk",
            "    cookie S insert",
        ),
    ]
)


@given(st.lists(lines_of_people), st.lists(lines_of_people), st.sampled_from(["", "a", "ab"]))
@example([f"# digest {'5' * 64}"], [], "a")  # copied from a fully generated file
def test_user_lines_are_preserved_and_rendering_is_idempotent(
    above: list[str], below: list[str], members: str
) -> None:
    user_config = "".join(f"{line}\n" for line in (*above, "backend nodes", *below)).encode("latin-1")
    try:
        renderer = ManagedBlockRenderer(user_config, ("nodes",), RenderConfig())
    except ConfigError as error:
        assert "begins inside an .if block" in str(error)  # noqa: PT017
        return
    content = renderer.render(plan(*members))
    assert remove_managed_blocks(content) == user_config
    assert renderer.inspect(content, plan(*members)) == ()
    again = ManagedBlockRenderer(content, ("nodes",), RenderConfig())
    assert again.render(plan(*members)) == content


def servers(text: str, *members: str) -> list[str]:
    return re.findall(r"^ *server (.+)", rendered(text, *members), re.MULTILINE)


def test_a_backend_with_cookies_has_one_for_each_server() -> None:
    [line] = servers(ORDINARY.replace("balance", "cookie S insert\n    balance"), "web-1")
    assert line.endswith("check cookie web-1")
    [line] = servers(ORDINARY.replace("balance", "cookie S insert dynamic\n    balance"), "web-1")
    assert "cookie" not in line


def test_servers_use_the_default_weight_unless_members_have_weights() -> None:
    assert "weight" not in servers(ORDINARY, "web-1")[0]
    renderer = ManagedBlockRenderer(ORDINARY.encode(), ("nodes",), RenderConfig(), has_weights=True)
    assert b" weight 100 " in renderer.render(plan("web-1"))


def test_existing_server_line_is_used_for_a_member_at_its_address() -> None:
    own = ORDINARY.replace("\n# the end", "    server mine 10.0.0.1:3000\n\n# the end")
    assert [line.split()[0] for line in servers(own, "web-1", "web-2")] == ["mine", "web-2"]
    registration = Registration("nodes", "web-1", "10.0.0.1", 3000, 100)
    config = PlanConfig(backends=("nodes",), static_servers={registration.endpoint: "mine"})
    assert [server.name for server in make_plan([registration], config).plan.servers] == ["mine"]


def test_each_backend_has_its_own_managed_block() -> None:
    text = f"{ORDINARY}backend api\n"
    renderer = ManagedBlockRenderer(text.encode(), ("nodes", "api"), RenderConfig())
    config = PlanConfig(backends=("nodes", "api"))
    registrations = [Registration("api", "a", "10.0.0.1", 1, 1), Registration("nodes", "n", "10.0.0.2", 1, 1)]
    nodes, api = renderer.render(make_plan(registrations, config).plan).decode().split("backend api")
    assert "server n " in nodes
    assert "server a " in api


def test_changed_user_lines_fail_verification() -> None:
    renderer = ManagedBlockRenderer(ORDINARY.encode(), ("nodes",), RenderConfig())
    content = renderer.render(plan("web-1"))
    assert renderer.inspect(content.replace(b"maxconn", b"maxcon"), plan("web-1"))
    assert renderer.inspect(content.replace(b"10.0.0.1", b"10.0.0.9"), plan("web-1"))


def test_only_a_fully_generated_file_is_marked_as_generated() -> None:
    shared = ManagedBlockRenderer(ORDINARY.encode(), ("nodes",), RenderConfig()).render(Plan(()))
    whole = ManagedBlockRenderer(
        ORDINARY.encode(), ("nodes",), RenderConfig(), variable=DIGEST_VARIABLE
    ).render(Plan(()))
    assert not is_unedited_generated(shared)
    assert find_digest(shared)[1] == file_digest(shared)
    assert is_unedited_generated(whole)


@pytest.mark.parametrize(
    ("old", "new", "message"),
    [
        ("\nbackend nodes", "\nbackend api", "there is no backend 'nodes': the file has api"),
        ("\nbackend nodes", "\nresolvers dns", "the file has none"),
        (
            "\nbackend nodes",
            "\n.if defined(X)\nbackend nodes",
            r"line 16: 'backend nodes' begins inside an .if block",
        ),
        (
            "maxconn 2000",
            "stats socket /run/haproxy/admin.sock",
            "line 3: the socket .* add 'level admin' to it",
        ),
        ("maxconn 2000", f"setenv LB_DIGEST {'0' * 64}", "remove it"),
    ],
)
def test_file_that_cannot_take_servers_is_rejected_with_advice(old: str, new: str, message: str) -> None:
    with pytest.raises(ConfigError, match=message):
        rendered(ORDINARY.replace(old, new, 1))


@pytest.mark.parametrize(
    "path",
    [
        *("unix@/run/haproxy/admin.sock", '"/run/haproxy/admin.sock"', "/run/b.sock,/run/haproxy/admin.sock"),
        *('"${RUN-/run/haproxy}/admin.sock"', "/run/haproxy/admin\\.sock"),
    ],
)
def test_existing_admin_socket_is_reused(path: str) -> None:
    text = ORDINARY.replace(
        "maxconn 2000", f"stats socket /run/o.sock\n\tstats socket {path} mode 600 level admin"
    )
    assert rendered(text).count("stats socket") == 2
