"""MariaDB as a TCP service, with the methods of `rows.StandIn`, and as the database of WordPress.

As a script, serves the health check of a host once its MariaDB is ready:
``python -m tests.e2e.healthy_sites.mariadb HOST PORT``
"""

import asyncio
import shutil
import subprocess
import sys
from contextlib import suppress
from functools import partial
from pathlib import Path

import trio

from tests.applications.stand_ins import stand_ins
from tests.applications.stand_ins.server import serve_connection
from tests.e2e.healthy_sites.rows import DATABASE_PORT
from tests.support.load import LostError, Traffic
from tests.support.paths import ROOT
from tests.support.waiting import TIMEOUT, eventually

BASE = ROOT / ".peers/mariadb/usr"
PROGRAMS = SERVER, CLIENT = BASE / "sbin/mariadbd", BASE / "bin/mariadb"
DATABASE, USER, PASSWORD = "shop", "shop", "a-password-for-tests"
MAX_CONNECT_ERRORS = 20
"""MariaDB blocks an address after so many connections in a row without a handshake. Its default is 100."""
OPTIONS = "--no-defaults", f"--basedir={BASE}", "--user=root", "--innodb-log-file-size=4M"
SETUP = f"""
CREATE DATABASE IF NOT EXISTS {DATABASE};
CREATE USER IF NOT EXISTS {USER} IDENTIFIED BY '{PASSWORD}';
GRANT ALL ON {DATABASE}.* TO {USER};
"""


def _install(folder):
    """Create a server's files in `folder`."""
    folder.mkdir()
    (folder / "setup.sql").write_text(SETUP)
    options = *OPTIONS, f"--datadir={folder}/data", "--skip-test-db", "--skip-name-resolve"
    done = subprocess.run([BASE / "bin/mariadb-install-db", *options], capture_output=True, check=False)
    assert done.returncode == 0, done.stdout + done.stderr


def _server_command(folder):
    files = f"--datadir={folder}/data", f"--socket={folder}/socket", f"--init-file={folder}/setup.sql"
    return str(SERVER), *OPTIONS, *files, f"--tmpdir={folder}", f"--log-error={folder}/error.log"


def _wait_until_ready(folder):
    command = CLIENT, "--no-defaults", f"--socket={folder}/socket", "--execute=SELECT 1", DATABASE
    eventually(
        lambda: subprocess.run(command, capture_output=True, check=False).returncode == 0,
        what=(folder / "error.log").read_text,
    )


def start_local_server(folder):
    """Start a server that ends with this process, and return its Unix socket."""
    _install(folder)
    command = "setpriv", "--pdeathsig=KILL", *_server_command(folder), "--skip-networking"
    subprocess.Popen(command, stdout=subprocess.DEVNULL, stderr=subprocess.DEVNULL)
    _wait_until_ready(folder)
    return folder / "socket"


def _client_command(address):
    login = f"--host={address}", f"--port={DATABASE_PORT}", f"--user={USER}", f"--password={PASSWORD}"
    return CLIENT, "--no-defaults", *login, "--skip-reconnect", "--skip-column-names", "--unbuffered"


class Session:
    """A client that stays logged in during the ``with`` block."""

    def __init__(self, address):
        self._command = _client_command(address)

    def __enter__(self):
        self._client = subprocess.Popen(
            self._command, stdin=subprocess.PIPE, stdout=subprocess.PIPE, bufsize=0
        )
        assert self._responds()
        return self

    def __exit__(self, *_error):
        self._client.kill()
        self._client.communicate(timeout=TIMEOUT)

    def count_closed(self):
        return 0 if self._responds() else 1

    def _responds(self):
        with suppress(BrokenPipeError):
            self._client.stdin.write(b"SELECT 1;\n")
        return self._client.stdout.readline() == b"1\n"


class MariaDb:
    """Each host runs its own server, and the stand-in `plain` for the health check and the visitors."""

    programs = PROGRAMS
    health_check = "/healthz"

    def prepare(self, site):
        self._site = site
        _install(site.folder / "database")

    def command(self, host, port):
        folder = shutil.copytree(self._site.folder / "database", host.folder / "database")
        # MariaDB counts the errors of an address only if a name server or /etc/hosts knows the address.
        (balancer,) = self._site.balancers
        (folder / "hosts").write_text(f"127.0.0.1 localhost\n{balancer.address} {balancer.name}\n")
        options = f"--bind-address={host.address} --port={port + 1} --max-connect-errors={MAX_CONNECT_ERRORS}"
        (folder / "start.sh").write_text(
            f"set -e\nmount --bind {folder}/hosts /etc/hosts\n"
            f"{' '.join(_server_command(folder))} {options} &\n"
            f"exec {sys.executable} -m tests.e2e.healthy_sites.mariadb {host.address} {port}\n"
        )
        return f"unshare --mount sh {folder}/start.sh"

    def streams(self, _row, address, _port, _tls):
        return Session(address)

    def count_unfinished(self, host):
        return (host.folder / "database/error.log").read_text().count("user: 'unauthenticated'")

    def logins(self):
        return [Traffic("login", 5, self._log_in)]

    async def _log_in(self, _load, _exchange):
        command = [*_client_command(self._site.balancers[0].address), "--execute=SELECT 1", DATABASE]
        done = await trio.run_process(command, capture_stdout=True, capture_stderr=True, check=False)
        if done.returncode:
            raise LostError(done.stderr.decode().strip())


async def _serve_health_check(host, port):
    server = await asyncio.start_server(partial(serve_connection, stand_ins.plain), host, port)
    await server.serve_forever()


if __name__ == "__main__":
    _wait_until_ready(Path("database").absolute())
    asyncio.run(_serve_health_check(*sys.argv[1:]))
