"""The loop of an agent's own process: datagrams and timers without Trio, tasks with it; neither starves."""

import socket
from math import inf

import pytest
import trio

from gossip.agent.node.host_loop import OwnLoop, Served, own_loop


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
        with trio.fail_after(10):
            async with trio.open_nursery() as nursery:
                result = await program(loop, nursery)
                nursery.cancel_scope.cancel()
        return result

    return OwnLoop().run(main)


class Turns(trio.abc.Instrument):
    """Counts how often Trio looks for something to do."""

    count = 0

    def before_io_wait(self, timeout):
        self.count += 1


def test_the_result_of_the_program_is_returned_and_nothing_of_the_loop_stays():
    async def program(_loop, _nursery):
        await trio.sleep(0.01)
        return await trio.to_thread.run_sync(lambda: 7)

    assert run(program) == 7
    assert own_loop.get() is None


def test_an_exception_of_the_program_comes_out():
    async def fail():
        raise ZeroDivisionError

    with pytest.raises(ZeroDivisionError):
        OwnLoop().run(fail)


def test_datagrams_do_not_wake_trio(pair):
    ours, theirs = pair
    got, turns = [], Turns()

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


def test_timers_fire_when_they_are_due_and_after_the_datagrams_that_wait(pair):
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


def test_tasks_and_timers_get_their_turns_in_a_flood(pair):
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


def test_the_rest_of_a_long_datagram_is_handled_in_turns_with_tasks(pair):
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
        await trio.sleep(0.01)

    run(program)
    assert log == [0, 1, 2, b"next"]


def test_what_the_served_part_raises_comes_out_of_the_task_that_serves_it(pair):
    ours, theirs = pair

    async def program(loop, _nursery):
        theirs.send(b"x")
        with pytest.raises(ZeroDivisionError):
            await loop.serve(served(ours, lambda _: 1 / 0))
        return "still running"

    assert run(program) == "still running"
