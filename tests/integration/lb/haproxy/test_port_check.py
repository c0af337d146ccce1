"""The check that HAProxy can bind the new listeners of a configuration, and shares no port."""

import errno
import os
import socket
import subprocess
import time
from contextlib import ExitStack, contextmanager
from functools import partial
from pathlib import Path

import pytest

from lb.haproxy.config.parser import sections
from lb.haproxy.failover.full_marker import write_full_marker
from lb.haproxy.process import port_check
from tests.support.paths import ROOT
from tests.support.real_haproxy import HOST

IPV6 = pytest.mark.needs("ipv6")

find_unbindable = partial(port_check.find_unbindable, master=None)


def config(*binds: str) -> bytes:
    return (
        "frontend f\n" + "".join(f"    bind {bind}\n" for bind in binds) + "    server x 1.2.3.4:1\n"
    ).encode()


def test_free_address_passes() -> None:
    assert find_unbindable(None, config(f"{HOST}:0")) == ""


def test_address_in_use_fails_only_if_it_is_new() -> None:
    with socket.socket() as taken:
        taken.bind((HOST, 0))
        taken.listen()
        where = f"{HOST}:{taken.getsockname()[1]}"
        assert find_unbindable(None, config(where)) == f"cannot listen on {where}: address already in use"
        assert find_unbindable(config(where), config(where)) == ""


def test_address_shared_with_haproxy_passes() -> None:
    with socket.socket() as held:
        held.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEPORT, 1)
        held.bind((HOST, 0))
        held.listen()
        assert find_unbindable(None, config(f"{HOST}:{held.getsockname()[1]}")) == ""


@pytest.mark.parametrize(
    ("held", "wanted"),
    [
        ("*:{}", "HOST:{}"),
        (":{}", "HOST:{}"),
        ("HOST:{}", "*:{}"),
        pytest.param("*:{}", "[::]:{}", marks=IPV6),
    ],
)
def test_address_overlapping_a_haproxy_listener_passes_for_another_user(held: str, wanted: str) -> None:
    held, wanted = (
        held.replace("HOST", HOST),
        wanted.replace("HOST", HOST),
    )  # each test process has its own HOST
    with socket.socket() as taken:  # no SO_REUSEPORT, which is how another user sees HAProxy's socket
        taken.bind((HOST if held.startswith(HOST) else "0.0.0.0", 0))
        taken.listen()
        port = taken.getsockname()[1]
        assert find_unbindable(config(held.format(port)), config(wanted.format(port))) == ""
        assert "in use" in find_unbindable(config(held.format(1)), config(wanted.format(port)))
        elsewhere = f"203.0.113.7:{port}"
        assert "cannot assign" in find_unbindable(config(f"*:{port}"), config(elsewhere))


def test_invalid_port_is_left_to_haproxy() -> None:
    assert find_unbindable(None, config(f"{HOST}:99999")) == ""


READINESS = ROOT / "images/haproxy/s6/app/data/check"


@pytest.mark.parametrize(
    "bind", ["HOST", "HOST:1,HOST", "", "*", *(pytest.param(each, marks=IPV6) for each in ("[::1]", "[::]"))]
)
def test_readiness_check_uses_the_address_that_haproxy_listens_on(tmp_path: Path, bind: str) -> None:
    bind = bind.replace("HOST", HOST)
    host = {"": "127.0.0.1", "*": "127.0.0.1", "[::1]": "::1", "[::]": "::1"}.get(bind, HOST)
    family = socket.AF_INET6 if ":" in host else socket.AF_INET
    with socket.socket(family) as listener:
        listener.bind((host, 0))
        listener.listen()
        port = listener.getsockname()[1]
        (tmp_path / "cfg").write_bytes(config("/run/x.sock", f"{bind}:{port}".replace(":1,", f":{port},")))
        ready = [READINESS, tmp_path / "cfg"]
        assert subprocess.run(ready, check=False).returncode == 0
    assert subprocess.run(ready, check=False).returncode != 0


@pytest.mark.parametrize(("age", "passes"), [(-600, True), (6, False)])
def test_readiness_check_does_not_connect_while_haproxy_is_full(tmp_path: Path, age, passes) -> None:
    (tmp_path / "cfg").write_bytes(config(f"{HOST}:1"))
    (tmp_path / "admin.sock.full").write_text(f"{int(time.time()) - age}\n")
    assert (subprocess.run([READINESS, tmp_path / "cfg"], check=False).returncode == 0) is passes


def test_non_local_address_fails() -> None:
    words = "cannot listen on 203.0.113.7:80: cannot assign requested address"
    assert find_unbindable(None, config("203.0.113.7:80")) == words


@pytest.mark.parametrize("options", ["transparent", "ssl crt x transparent", "namespace blue"])
def test_address_that_haproxy_can_bind_anyway_passes(options: str) -> None:
    assert find_unbindable(None, config(f"203.0.113.7:80 {options}")) == ""


def test_interface_option_determines_whether_a_port_is_in_use() -> None:
    with socket.socket() as taken:
        taken.bind((HOST, 0))
        taken.listen()
        where = f"{HOST}:{taken.getsockname()[1]}"
        assert "in use" in find_unbindable(None, config(f"{where} interface lo"))
    assert find_unbindable(None, config(f"{where} interface nosuch")) == ""


def test_variables_are_expanded_from_haproxys_environment() -> None:
    assert find_unbindable(None, config("${SITE}:80")) == ""
    assert "203.0.113.7:80" in find_unbindable(None, config("${SITE}:80"), {"SITE": "203.0.113.7"})


def test_privileged_port_is_left_to_haproxy(monkeypatch: pytest.MonkeyPatch) -> None:
    def refuse(*_: object) -> None:
        raise PermissionError(errno.EACCES, "Permission denied")

    monkeypatch.setattr(socket.socket, "bind", refuse)
    assert find_unbindable(None, config("127.0.0.1:80")) == ""


def test_unsupported_address_family_fails(monkeypatch: pytest.MonkeyPatch) -> None:
    def refuse(*_: object) -> None:
        raise OSError(errno.EAFNOSUPPORT, "Address family not supported by protocol")

    monkeypatch.setattr(socket, "socket", refuse)
    assert "not supported" in find_unbindable(None, config("[::1]:80"))


@contextmanager
def held_by_another_process(listener: socket.socket):
    """Move `listener` to a process that is not a descendant of this process."""
    read_end, write_end = os.pipe()
    with os.fdopen(write_end), listener, os.fdopen(read_end) as pipe:
        command = ["sh", "-c", "exec 9<&0; cat <&9 &"]  # `cat` exits when the pipe is closed
        subprocess.run(command, stdin=pipe, stdout=listener, check=True)
        listener.close()
        yield


@pytest.mark.parametrize(
    ("bind", "is_reported"),
    [
        ("{host}:{port}", True),
        ("*:{port}", True),
        ("{host}:1", False),
        ("203.0.113.7:{port}", False),
        ("{host}:{port} interface lo", False),
        ("{host}:{port} namespace blue", False),
    ],
)
def test_only_another_process_on_haproxys_address_is_reported(tmp_path: Path, bind, is_reported) -> None:
    """This process plays HAProxy, because it listens on the master socket."""
    with ExitStack() as stack:
        master = stack.enter_context(socket.create_server(str(tmp_path / "m"), family=socket.AF_UNIX))
        port = stack.enter_context(socket.create_server((HOST, 0), reuse_port=True)).getsockname()[1]
        second = stack.enter_context(socket.create_server((HOST, port), reuse_port=True))
        running = config(bind.format(host=HOST, port=port))
        find = partial(port_check.find_shared, sections(running), None)
        assert find(Path(master.getsockname())) == ""
        stack.enter_context(held_by_another_process(second))
        assert ("also listens on port" in find(Path(master.getsockname()))) is is_reported
        assert find(tmp_path / "no-master") == ""


def test_every_user_can_read_that_haproxy_is_full(tmp_path: Path) -> None:
    write_full_marker(tmp_path / "admin.sock")
    assert (tmp_path / "admin.sock.full").stat().st_mode & 0o777 == 0o644
