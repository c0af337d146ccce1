"""Hosts with nginx that a test can cut off from its private network."""

import subprocess
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager

from tests.support.isolation import enter_private_network, separate_trio_threads

NGINX = """daemon off; master_process off; pid nginx.pid; error_log stderr; events {}
http { access_log off; keepalive_timeout 1h; client_body_temp_path .; proxy_temp_path .; fastcgi_temp_path .;
       uwsgi_temp_path .; scgi_temp_path .; server { listen HOST:8000; root .; } }
"""


def start_host(site, **options):
    """Start a host whose application keeps idle connections open."""
    host = site.add_host(application=None, **options)
    (host.folder / "healthz").write_text("ok")
    (host.folder / "name").write_text(host.name)
    (host.folder / "nginx.conf").write_text(NGINX.replace("HOST", host.address))
    host.serve("nginx", "-e", "stderr", "-p", str(host.folder), "-c", "nginx.conf")
    return host


@contextmanager
def packet_loss(host):
    rules = [("INPUT", side, host.address, "-j", "DROP") for side in ("-d", "-s")]
    for rule in rules:
        subprocess.run(["iptables", "-A", *rule], check=True)
    yield
    for rule in rules:
        subprocess.run(["iptables", "-D", *rule], check=True)


def in_private_network(monkeypatch, function, *arguments):
    # A forked program would run in the network namespace of the fork server.
    monkeypatch.setattr("tests.support.forked.is_ours", lambda _command: False)
    with separate_trio_threads(), ThreadPoolExecutor(1, initializer=enter_private_network) as thread:
        thread.submit(function, *arguments).result()
