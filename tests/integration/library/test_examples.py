"""The programs in examples/ run unmodified."""

import json
import os
import shutil
import signal
import subprocess
import sys
from contextlib import contextmanager

import pytest

import gossip
from tests.integration.library.harness import TIMEOUT
from tests.support.agents import OURS
from tests.support.http_client import request, urlopen
from tests.support.paths import ROOT
from tests.support.waiting import accepts_connections, eventually

EXAMPLES = ROOT / "examples"
MOST_LINES = 60

NGINX = """
pid {folder}/nginx.pid;
events {{}}
http {{
  access_log off;
  client_body_temp_path {folder}/body; proxy_temp_path {folder}/proxy;
  fastcgi_temp_path {folder}/fastcgi; uwsgi_temp_path {folder}/uwsgi; scgi_temp_path {folder}/scgi;
  include {folder}/upstreams.conf;
  server {{ listen {page}; location / {{ proxy_pass http://web; }} }}
  server {{ listen {one}:8001; listen {two}:8001; location / {{ return 200 $server_addr; }} }}
}}
"""
"""One nginx configuration for a load balancer and two web servers.

It sets the temporary directories, because the default directories exist only if nginx is installed.
"""


@pytest.mark.parametrize("example", sorted(EXAMPLES.glob("*.py")), ids=lambda path: path.stem)
def test_an_example_fits_on_a_screen(example):
    assert len(example.read_text().splitlines()) <= MOST_LINES


@pytest.mark.parametrize(
    ("example", "joined"),
    [
        ("agent_in_your_program.py", "host is at"),
        ("asyncio_events.py", "MemberJoined host {'role': 'web'}"),
    ],
    ids=["trio", "asyncio"],
)
def test_embedded_agent_follows_events_next_to_the_host_agent(tmp_path, cluster, example, joined):
    host = cluster.start(OURS, "host", "-tag=role=web")
    log, address = tmp_path / "example.log", f"{host.host}:7947"
    command = [sys.executable, "-W", "error", str(EXAMPLES / example), address, f"{host.host}:7946"]
    with log.open("w") as sink, ended(command, stdout=sink, stderr=sink) as program:
        eventually(lambda: joined in log.read_text(), what=log.read_text)
        gossip.AgentClient(host.rpc, timeout=TIMEOUT).send_event("deploy", b"v2")
        eventually(lambda: "event deploy: b'v2'" in log.read_text(), what=log.read_text)
        program.send_signal(signal.SIGINT)
        assert program.wait(TIMEOUT) == 0, log.read_text()
    eventually(lambda: host.statuses()[f"app-{address}"] == "left")
    assert "Traceback" not in log.read_text()


def test_django_view_lists_members_in_two_workers_across_a_restart_of_the_agent(cluster, monkeypatch):
    agent = cluster.start(OURS, "web-1", "-tag=role=web")
    monkeypatch.setenv("GOSSIP_RPC_ADDR", agent.rpc)
    gunicorn = [sys.executable, "-m", "gunicorn", "--chdir", str(EXAMPLES), "--bind", f"{agent.host}:8000"]

    def get():
        response = request((agent.host, 8000), "/members")
        return response.status, json.loads(response.body)

    def assert_both_workers_list(name, tags):
        _, first = get()
        os.kill(first["worker"], signal.SIGSTOP)  # so that the other worker gets the next request
        try:
            _, second = get()
        finally:
            os.kill(first["worker"], signal.SIGCONT)
        assert first["worker"] != second["worker"]
        assert first["members"] == second["members"] == [{"name": name, "host": agent.host, "tags": tags}]

    with ended([*gunicorn, "--workers", "2", "--preload", "django_members:application"]):
        eventually(lambda: accepts_connections(agent.host, 8000))
        assert_both_workers_list("web-1", {"role": "web"})
        agent.signal(signal.SIGKILL)
        agent.wait(TIMEOUT)
        assert get() == (503, {"error": f"cannot reach an agent at {agent.rpc}: connection refused"})
        cluster.start(OURS, "web-2", host=agent.host)
        assert_both_workers_list("web-2", {})


@pytest.mark.system
@pytest.mark.needs("nginx")
def test_nginx_follows_the_cluster(tmp_path, cluster, monkeypatch):
    tags = ("-tag", "role=backend", "-tag", "port=8001")
    one = cluster.start(OURS, "web-1", *tags)
    two = cluster.start(OURS, "web-2", *tags, f"-retry-join={one.host}")
    block = one.host.rpartition(".")[0]
    page = f"{block}.200:8080"
    config, upstreams = tmp_path / "nginx.conf", tmp_path / "upstreams.conf"
    config.write_text(NGINX.format(folder=tmp_path, page=page, one=one.host, two=two.host))
    nginx = tmp_path / "nginx"  # on the PATH, so that the example needs no flags, as for a user
    installed = shutil.which("nginx")
    nginx.write_text(f'#!/bin/sh\nexec {installed} -e stderr -p {tmp_path} -c {config} "$@"\n')
    nginx.chmod(0o755)
    monkeypatch.setenv("PATH", f"{tmp_path}:{os.environ['PATH']}")
    command = [sys.executable, str(EXAMPLES / "nginx_upstreams.py"), str(upstreams), f"{block}.200", one.host]
    with ended(command) as follower:
        eventually(upstreams.exists, 20, "the first file")
        with ended([str(nginx), "-g", "daemon off;"]):
            eventually(lambda: answers(page) == {one.host, two.host}, 40, "both servers")
            one.run("leave")
            eventually(lambda: one.host not in upstreams.read_text(), 40, "the first server to go")
            eventually(lambda: answers(page) == {two.host}, 20, "the other one to serve alone")
            follower.send_signal(signal.SIGTERM)
            assert follower.wait(TIMEOUT) == 0
            assert answers(page) == {two.host}  # nginx keeps running after the example exits


@contextmanager
def ended(command, **options):
    process = subprocess.Popen(command, **options)
    try:
        yield process
    finally:
        process.terminate()
        process.wait(TIMEOUT)


def answers(page):
    """Send a few requests, and return the servers that responded."""
    try:
        return {urlopen(f"http://{page}/", timeout=5).read().decode() for _ in range(8)}
    except OSError:
        return set()
