"""A load balancer: HAProxy with a user-managed haproxy.cfg, in which `gossip-lb` has a managed block."""

from __future__ import annotations

import os
import signal
import subprocess
import sys
import time
from collections.abc import Callable, Iterable, Sequence
from contextlib import suppress
from pathlib import Path

import trio

from tests.e2e.availability.clients import HTTP, HTTPS, LINES, RPC
from tests.e2e.availability.oracle import Record, Span
from tests.e2e.availability.processes import START_TIMEOUT, STOP_TIMEOUT, Place, end, start, start_and_wait
from tests.support.waiting import eventually_async

CONFIG = """\
global
    stats socket {folder}/admin.sock mode 660 level admin
    ssl-default-bind-options ssl-min-ver TLSv1.2
defaults
    mode http
    timeout connect 5s
    timeout client 30s
    timeout server 30s
frontend www
    option idle-close-on-response
    bind {host}:{http}
    bind {host}:{https} ssl crt {folder}/site.pem alpn h2,http/1.1
    default_backend web
frontend calls
    bind {host}:{rpc} proto h2
    default_backend rpc
frontend lines
    mode tcp
    bind {host}:{lines}
    default_backend db
backend web
    balance roundrobin
backend rpc
    balance roundrobin
    default-server proto h2
backend db
    mode tcp
    balance leastconn
"""
BACKENDS = '[lb]\nbackends = ["web", "rpc", "db"]\nbackend_tag = "pool"\nweight_tag = "weight"\n'


class Balancer:
    """One load balancer. It notes in `record` when HAProxy or `gossip-lb` was not running."""

    def __init__(
        self, name: str, place: Place, folder: Path, note: Callable[[str], None], record: Record
    ) -> None:
        self.name = name
        self.place = place
        self.command: Sequence[str] = (sys.executable, "-m", "lb")
        self.log = folder / f"{name}.log"
        self.config = folder / name / "haproxy.cfg"
        self._folder = folder / name
        self._note = note
        self._record = record
        self._haproxy: trio.Process | None = None
        self._haproxy_lock = trio.Lock()
        self._program: trio.Process | None = None
        self._program_lock = trio.Lock()
        self._seeds: tuple[str, ...] = ()

    async def start(self, seeds: Iterable[str]) -> None:
        """Start HAProxy, then `gossip-lb`, which joins `seeds`."""
        self._seeds = tuple(seeds)
        self._folder.mkdir()
        self._make_certificate()
        ports = {"http": HTTP, "https": HTTPS, "rpc": RPC, "lines": LINES}
        self.config.write_text(CONFIG.format(folder=self._folder, host=self.place.address, **ports))
        (self._folder / "lb.toml").write_text(BACKENDS)
        await self._start_haproxy()
        await self._start_program()

    def _make_certificate(self) -> None:
        pem = self._folder / "site.pem"
        subprocess.run(
            ["openssl", "req", "-x509", "-newkey", "ec", "-pkeyopt", "ec_paramgen_curve:prime256v1", "-nodes",
             "-subj", "/CN=site.example", "-days", "2", "-keyout", f"{pem}.key", "-out", str(pem)],
            check=True, capture_output=True,
        )  # fmt: skip

    async def serving(self) -> set[str]:
        """Return the servers that are UP."""
        rows = [line.split(",") for line in (await self.ask("show stat -1 4 -1")).splitlines()]
        return {row[1] for row in rows if len(row) > 17 and row[17] == "UP"}

    async def ask(self, command: str) -> str:
        """Send a command to HAProxy's admin socket. Return the reply, or "" if HAProxy does not respond."""
        with suppress(OSError, trio.BrokenResourceError):
            async with await trio.open_unix_socket(self._folder / "admin.sock") as stream:
                await stream.send_all(command.encode() + b"\n")
                return b"".join([bytes(chunk) async for chunk in stream]).decode()
        return ""

    async def stop(self) -> None:
        """Kill HAProxy and `gossip-lb`."""
        if self._program is not None and self._program.returncode is None:
            self._program.kill()
            await self._program.wait()
        if self._haproxy is not None:
            await self._stop_haproxy(signal.SIGTERM)

    # gossip-lb

    async def _start_program(self) -> None:
        files = {
            "config-path": self.config,
            "lb-config": self._folder / "lb.toml",
            "master-socket": self._folder / "master.sock",
            "admin-socket": self._folder / "admin.sock",
        }
        flags = [f"--{flag}={path}" for flag, path in files.items()]
        flags += [
            f"--node={self.name}",
            f"--bind={self.place.address}",
            f"--rpc-addr=unix:{self._folder}/rpc",
        ]
        flags += [f"--retry-join={seed}" for seed in self._seeds] + ["--retry-interval=1s"]
        command = [*self.place.prefix, *self.command, "run", *flags]
        self._program = await start_and_wait(command, self.log)

    def send(self, number: signal.Signals) -> None:
        """Send a signal to the `gossip-lb` process."""
        assert self._program is not None
        self._program.send_signal(number)

    async def restart_program(self, number: signal.Signals = signal.SIGTERM) -> None:
        """Restart `gossip-lb`, as `systemctl restart` does, or as a supervisor does after a crash."""
        async with self._program_lock:
            assert self._program is not None
            self._record.blind.append(blind := Span("", "", time.monotonic()))
            await end(self._program, number)
            await self._start_program()
            blind.until = time.monotonic()

    # External changes to HAProxy and haproxy.cfg, made without regard to gossip-lb

    async def _start_haproxy(self) -> None:
        """Start HAProxy and retry until it runs, as systemd does. haproxy.cfg may be briefly invalid."""
        command = ["haproxy", "-W", "-S", f"{self._folder}/master.sock,mode,600", "-f", str(self.config)]

        async def runs() -> bool:
            if self._haproxy is None or self._haproxy.returncode is not None:
                self._haproxy = await start([*self.place.prefix, *command], self._folder / "haproxy.log")
            return bool(await self.ask("show info"))

        await eventually_async(runs, START_TIMEOUT)

    async def _stop_haproxy(self, number: signal.Signals) -> None:
        """Stop the master. A master that is re-executing itself for a reload misses the first signal."""
        process = self._haproxy
        assert process is not None
        with trio.fail_after(STOP_TIMEOUT):
            while process.returncode is None:
                with suppress(ProcessLookupError):
                    process.send_signal(number)
                with trio.move_on_after(1):
                    await process.wait()

    async def restart_haproxy(self, number: signal.Signals = signal.SIGTERM) -> None:
        """Restart HAProxy, as a package upgrade does. With SIGUSR1, requests in progress can finish."""
        async with self._haproxy_lock:
            if await self._is_accepted():
                self._record.away.append(away := Span("", "", time.monotonic()))
                await self._stop_haproxy(number)
                await self._start_haproxy()
                away.until = time.monotonic()

    async def reload_haproxy(self) -> None:
        """Validate haproxy.cfg and reload HAProxy, as `systemctl reload` does after a certificate renewal."""
        async with self._haproxy_lock:
            if await self._is_accepted():
                assert self._haproxy is not None
                self._haproxy.send_signal(signal.SIGUSR2)

    async def _is_accepted(self) -> bool:
        command = ["haproxy", "-c", "-f", str(self.config)]
        done = await trio.run_process(command, check=False, capture_stdout=True, capture_stderr=True)
        if done.returncode:
            self._note(f"  haproxy -c refuses the file: {done.stderr.decode().strip()[:300]}")
        return done.returncode == 0

    def edit(self, old: str, new: str) -> None:
        """Edit haproxy.cfg as most editors do, by replacing the old file with a new file."""
        text = self.config.read_text()
        if old not in text:
            self._note(f"  {old!r} is not in the file")
            return
        saved = self.config.with_suffix(".swp")
        saved.write_text(text.replace(old, new, 1))
        os.replace(saved, self.config)  # noqa: PTH105
