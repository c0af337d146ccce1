"""The real `gossip.deploy.host.DeployHost`: an agent behind its IPC socket, the clock, and signals.

Every method blocks and none suspends, so `run_blocking` needs no event loop.
"""

import os
import random
import signal
import time
from collections.abc import Callable, Collection, Coroutine, Iterator, Mapping, Sequence
from contextlib import contextmanager, suppress
from types import FrameType
from typing import TypeVar

from gossip.deploy.host import (
    PRESENT,
    AgentLostError,
    CheckScope,
    ClusterView,
    DeployWarning,
    Headers,
    Interrupted,
    MemberView,
    ProbeResult,
)
from gossip.deploy.outcome import NOT_CONFIRMED
from gossip.deploy.skips import Skips
from gossip.deploy_host import service_probe
from gossip.deploy_host.child_command import ChildCommand, is_output_closed
from gossip.deploy_host.reminder import Reminder
from gossip.drain.holds import owner_event
from gossip.drain.targets import Endpoint
from gossip.errors import CommandFailedError, GossipError
from gossip.ipc.client import BroadcastTimeoutError, Client, CommandRefusedError
from gossip.ipc.query_bodies import SendQuery
from gossip.serf.tags import is_balancer
from gossip.system.signals import SIGNALLED
from gossip.text.escape import one_line
from gossip.wire.address import unpack_address

SIGNALS = (signal.SIGINT, signal.SIGTERM, signal.SIGHUP)
PERMISSION_DENIED = "permission denied"
"""How the agent's error begins if this user may not change anything. Serf's protocol has no error codes."""
T = TypeVar("T")


def run_blocking(procedure: Coroutine[None, None, T]) -> T:
    """Return the result of a coroutine that never suspends."""
    try:
        procedure.send(None)
    except StopIteration as end:
        result: T = end.value
        return result
    raise AssertionError("a blocking procedure has suspended")


class RealHost:
    """The host of the command with the ID `hold_id`. It passes its progress lines to `report`.

    If `service_pid` is given, waiting ends when that process exits. systemd sets it for ``ExecStartPost``.
    """

    def __init__(
        self,
        agent: tuple[str, str],
        hold_id: str,
        report: Callable[[str], None],
        command: ChildCommand | None,
        service_pid: int = 0,
    ) -> None:
        self._agent = agent
        self._reminder = Reminder(self.log)
        self._hold_id = hold_id
        self._report = report
        self._command = command
        self._service_pid = service_pid
        self._began = time.monotonic()
        self._client: Client | None = None
        self._subscription: Client | None = None
        self._name = ""
        self._advertised_host = ""
        self._connections = 0
        self._is_interrupted = False

    def run(self, procedure: Coroutine[None, None, T]) -> T:
        """Return the result of `procedure`, which uses this host."""
        with self._reminder:
            return run_blocking(procedure)

    def require_permission(self) -> None:
        """Raise `CommandFailedError` at once if the agent would refuse this user's changes."""
        if os.geteuid() != 0:
            run_blocking(self.change_tags({}, (), wait=False))

    def handle_signals(self) -> None:
        """Raise `Interrupted` on the first signal. While the command runs, pass signals on to it instead."""
        for number in SIGNALS:
            if signal.getsignal(number) is not signal.SIG_IGN:  # as under nohup
                signal.signal(number, self._on_signal)

    def _on_signal(self, number: int, _frame: FrameType | None) -> None:
        if self._command is not None and self._command.is_running:
            if number != signal.SIGINT:  # a terminal sends that to the command too
                self._command.terminate()
        elif not self._is_interrupted:  # a second signal must not interrupt the cleanup
            self._is_interrupted = True
            raise Interrupted(SIGNALLED + (signal.SIGINT if number == signal.SIGINT else signal.SIGTERM))

    def now(self) -> float:
        """Return the monotonic time."""
        return time.monotonic()

    def wall_time(self) -> float:
        """Return the time since 1970."""
        return time.time()

    def random(self) -> float:
        """Return a random number from 0 to 1."""
        return random.Random().random()

    def log(self, text: str) -> None:
        """Report a line, with the time of day and the seconds since the start."""
        self._reminder.postpone()
        self._report(f"{time.strftime('%H:%M:%S')} {self.now() - self._began:5.1f}s  {one_line(text)}")

    def note_wait(self, text: str) -> None:
        """Report `text` whenever the output has paused, until the next call."""
        self._reminder.text = text

    def warn(self, warning: DeployWarning) -> None:
        """Report a warning."""
        self.log(warning.line)

    async def sleep(self, seconds: float) -> None:
        """Wait, unless the service that this command waits for has exited."""
        if self._service_pid and not self._is_interrupted:
            try:
                os.kill(self._service_pid, 0)
            except ProcessLookupError:
                self._is_interrupted = True
                raise Interrupted(NOT_CONFIRMED, "the service's main process has exited") from None
            except PermissionError:
                pass
        time.sleep(seconds)  # noqa: ASYNC251 - there is no event loop

    async def view(self) -> ClusterView:
        """Return the members, after one attempt to reconnect if necessary."""
        with self._connected() as client:
            members = [
                MemberView(each.name, each.status, each.tags, unpack_address(each.addr, each.port).host)
                for each in client.notable_members()
            ]
            is_alone = sum(member.status in PRESENT for member in members) == 1
            join_problem = client.stats().get("join", {}).get("problem", "") if is_alone else ""
        me = next(member for member in members if member.name == self._name)
        self._advertised_host = me.host
        others = [member for member in members if member is not me]
        return ClusterView(me, others, self._connections, join_problem)

    async def recently_gone(self, seconds: float) -> Collection[str]:
        """Return the load balancers that departed in the last `seconds`. Serf's agent does not know that."""
        with suppress(AgentLostError), self._connected() as client:
            gone = [m for m in client.notable_members() if m.status not in PRESENT and is_balancer(m.tags)]
            cases = [client.explain(member.name) for member in gone]
            return {c.node for c in cases if c.entries and c.now - c.entries[-1].at < seconds * 1000}
        return ()

    async def change_tags(self, tags: Mapping[str, str], delete: Sequence[str], *, wait: bool) -> None:
        """Change the agent's tags in one step."""
        with self._connected() as client, suppress(BroadcastTimeoutError):
            client.change_tags(tags, delete=delete, wait=wait)

    async def query(
        self, name: str, payload: bytes, members: Collection[str], seconds: float
    ) -> Mapping[str, bytes]:
        """Return the responses of `members` once all have responded, or after `seconds`."""
        request = SendQuery(name, payload, tuple(members), wants_acks=False, timeout_ns=int(seconds * 1e9))
        responses = {}
        with self._connected() as client:
            for record in client.query(request):
                if record.type == "response" and record.origin in members:
                    responses[record.origin] = record.payload
                if len(responses) == len(members):
                    break
        return responses

    async def probe(
        self, endpoint: Endpoint, check: str, headers: Headers, wait: float, scope: CheckScope, skips: Skips
    ) -> ProbeResult:
        """Return whether `endpoint` is ready."""
        is_own = endpoint[0] == self._advertised_host
        return service_probe.probe(
            endpoint,
            check,
            headers,
            wait,
            scope=scope,
            skips=skips,
            is_own=is_own,
            while_waiting=self._stay_connected,
        )

    def _stay_connected(self) -> None:
        """Reconnect to an agent that has restarted, before that agent gives the deploy up."""
        for _ in range(2):  # the first attempt notices that the old connection is closed
            with suppress(AgentLostError), self._connected() as client:
                client.stats()
                return

    def listener(self, endpoint: Endpoint) -> object:
        """Return the sockets that listen at `endpoint`."""
        return service_probe.listening_sockets(endpoint)

    def is_output_closed(self) -> bool:
        """Return whether this process's output has lost its reader."""
        return is_output_closed()

    def start_command(self) -> str:
        """Start the deploy's command. Return why that has failed, or ""."""
        assert self._command is not None
        return self._command.start()

    async def wait_for_command(self, seconds: float) -> int | None:
        """Return the command's exit code, or None if it is still running after `seconds`."""
        assert self._command is not None
        return self._command.wait(seconds)

    def poll_leftover_processes(self) -> bool:
        """Return whether the command has left processes behind in its process group."""
        return self._command is not None and self._command.poll_leftovers()

    @contextmanager
    def _connected(self) -> Iterator[Client]:
        """Yield the connection to the agent. Drop it after any exception: a request may be half done.

        Raises:
            AgentLostError: the request has failed, and may be repeated.
            CommandFailedError: this user may not make the request. That ends the command.
        """
        try:
            yield self._client or self._connect()
        except BaseException as error:
            if self._client is not None:
                self._client.close()
                self._client = None
            if isinstance(error, CommandRefusedError) and str(error).startswith(PERMISSION_DENIED):
                raise CommandFailedError(one_line(str(error))) from None
            if isinstance(error, GossipError):
                raise AgentLostError(one_line(str(error))) from None
            raise

    def _connect(self) -> Client:
        address, key = self._agent
        # The agent ends or fails the hold when this subscription closes, so the new one comes first.
        previous, self._subscription = self._subscription, Client(address, auth_key=key)
        self._subscription.stream(f"user:{owner_event(self._hold_id)}")
        if previous is not None:
            previous.close()
        self._client = Client(address, auth_key=key)
        self._name = self._client.stats().get("agent", {}).get("name", "")
        self._connections += 1
        return self._client
