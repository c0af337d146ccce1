"""The programs in examples/ run unmodified."""

import os
import signal
import subprocess
import sys
from contextlib import contextmanager

import pytest

from tests.support.agents import OURS, free_block
from tests.support.paths import ROOT
from tests.support.urls import urlopen
from tests.support.waiting import eventually

EXAMPLES = ROOT / "examples"
UNPACKED = ROOT / ".peers" / "usr" / "sbin" / "nginx"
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


def test_two_programs_with_embedded_agents_see_each_other_join_and_leave(tmp_path):
    block = free_block()
    program = [sys.executable, str(EXAMPLES / "agent_in_your_program.py")]
    log = tmp_path / "first.log"
    with log.open("w") as sink:
        first = subprocess.Popen([*program, f"{block}.1"], stdout=sink, stderr=subprocess.STDOUT)
    second = subprocess.Popen([*program, f"{block}.2", f"{block}.1"], stdout=subprocess.DEVNULL)
    try:
        eventually(lambda: f"app-{block}.2 is at" in log.read_text(), 20, "the second program to join")
        second.send_signal(signal.SIGTERM)
        assert second.wait(20) == 0
        eventually(lambda: f"app-{block}.2 has left" in log.read_text(), 20, "the second program to leave")
        first.send_signal(signal.SIGTERM)
        assert first.wait(20) == 0
    finally:
        for process in (first, second):
            process.kill()
            process.wait()


@pytest.mark.skipif(not UNPACKED.exists(), reason="nginx IS NOT HERE: make peers")
def test_nginx_follows_the_cluster(tmp_path, cluster, monkeypatch):
    tags = ("-tag", "role=backend", "-tag", "port=8001")
    one = cluster.start(OURS, "web-1", *tags)
    two = cluster.start(OURS, "web-2", *tags, f"-retry-join={one.host}")
    block = one.host.rpartition(".")[0]
    page = f"{block}.200:8080"
    config, upstreams = tmp_path / "nginx.conf", tmp_path / "upstreams.conf"
    config.write_text(NGINX.format(folder=tmp_path, page=page, one=one.host, two=two.host))
    nginx = tmp_path / "nginx"  # on the PATH, so that the example needs no flags, as for a user
    nginx.write_text(f'#!/bin/sh\nexec {UNPACKED} -e stderr -p {tmp_path} -c {config} "$@"\n')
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
            assert follower.wait(20) == 0
            assert answers(page) == {two.host}  # nginx keeps running after the example exits


@contextmanager
def ended(command):
    process = subprocess.Popen(command)
    try:
        yield process
    finally:
        process.terminate()
        process.wait(20)


def answers(page):
    """Send a few requests, and return the servers that responded."""
    try:
        return {urlopen(f"http://{page}/", timeout=5).read().decode() for _ in range(8)}
    except OSError:
        return set()
