"""The host loop handles datagrams and timers without Trio, and neither side starves the other."""

import socket
from math import inf

import pytest
import trio

from gossip.agent.node.host_loop import HostLoop, Served, own_loop
from tests.support.waiting import TIMEOUT, eventually_async


@pytest.fixture
def pair():
    ours, theirs = socket.socketpair(socket.AF_UNIX, socket.SOCK_DGRAM)
    ours.setblocking(False)
    yield ours, theirs
    ours.close()
    theirs.close()


def served(ours, handle=lambda data: None, next_deadline=lambda: inf, wake=lambda: None):
    def receive(most):
        for _ in range(most):
            try:
                rest = handle(ours.recv(100))
            except BlockingIOError:
                return None
            if rest is not None:
                return rest
        return None

    return Served(ours.fileno(), receive, next_deadline, wake)


def run(program):
    """Run `program(loop, nursery)` until it returns, within ten seconds."""

    async def main():
        loop = own_loop.get()
        assert loop is not None
        with trio.fail_after(TIMEOUT):
            async with trio.open_nursery() as nursery:
                result = await program(loop, nursery)
                nursery.cancel_scope.cancel()
        return result

    return HostLoop().run(main)


class SchedulerRuns(trio.abc.Instrument):
    """Counts the iterations of Trio's scheduler."""

    count = 0

    def before_io_wait(self, timeout):
        self.count += 1


def test_run_returns_the_result_and_cleans_up():
    async def program(_loop, _nursery):
        await trio.sleep(0.01)
        return await trio.to_thread.run_sync(lambda: 7)

    assert run(program) == 7
    assert own_loop.get() is None


def test_exception_in_the_program_propagates():
    async def fail():
        raise ZeroDivisionError

    with pytest.raises(ZeroDivisionError):
        HostLoop().run(fail)


def test_datagrams_do_not_wake_trio(pair):
    ours, theirs = pair
    got, turns = [], SchedulerRuns()

    async def program(loop, nursery):
        done = trio.Event()

        def handle(data):
            got.append((data, turns.count))
            if len(got) < 50:
                theirs.send(b"more")
            else:
                done.set()

        nursery.start_soon(loop.serve, served(ours, handle))
        await trio.sleep(0.01)
        trio.lowlevel.add_instrument(turns)
        theirs.send(b"first")
        await done.wait()

    run(program)
    assert len(got) == 50
    assert got[-1][1] - got[0][1] <= 1


def test_due_timers_fire_after_pending_datagrams(pair):
    ours, theirs = pair
    log = []

    async def program(loop, nursery):
        done, due = trio.Event(), [trio.current_time() + 0.05]

        def wake():
            log.append(trio.current_time() >= due[0])
            due[0] = inf
            done.set()

        nursery.start_soon(loop.serve, served(ours, log.append, lambda: due[0], wake))
        await trio.lowlevel.checkpoint()
        while trio.current_time() < due[0]:
            pass  # too busy to read what arrives
        theirs.send(b"a")
        theirs.send(b"b")
        await done.wait()

    run(program)
    assert log == [b"a", b"b", True]


def test_tasks_and_timers_run_during_a_flood(pair):
    ours, theirs = pair
    woken = []

    async def program(loop, nursery):
        def handle(_data):
            theirs.send(b"again")

        nursery.start_soon(loop.serve, served(ours, handle, lambda: 0.0, lambda: woken.append(1)))
        theirs.send(b"first")
        for _ in range(20):
            await trio.lowlevel.checkpoint()
        with trio.move_on_after(0.01):
            await trio.sleep_forever()

    run(program)
    assert woken


def test_large_datagram_is_interleaved_with_tasks(pair):
    ours, theirs = pair
    log = []

    async def program(loop, nursery):
        done = trio.Event()

        def in_turns():
            for step in range(3):
                yield
                log.append(step)
            done.set()

        nursery.start_soon(
            loop.serve, served(ours, lambda data: in_turns() if data == b"long" else log.append(data))
        )
        theirs.send(b"long")
        theirs.send(b"next")
        await done.wait()
        await eventually_async(lambda: b"next" in log)

    run(program)
    assert log == [0, 1, 2, b"next"]


def test_callback_exception_is_raised_in_the_serving_task(pair):
    ours, theirs = pair

    async def program(loop, _nursery):
        theirs.send(b"x")
        with pytest.raises(ZeroDivisionError):
            await loop.serve(served(ours, lambda _: 1 / 0))
        return "still running"

    assert run(program) == "still running"
