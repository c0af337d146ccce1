"""Host name resolution."""

import socket
import subprocess
import sys
import threading

import pytest
import trio

from gossip.serving import resolve as resolve_module
from gossip.serving.resolve import MAX_ADDRESSES_PER_NAME, MAX_LOOKUPS, SeedResolver, resolve
from gossip.wire.address import Address


@pytest.fixture
def names(monkeypatch):
    """Install fake DNS results for names. IP addresses are parsed as usual."""
    real = socket.getaddrinfo

    def install(answer):
        def look_up(host, port, family=0, type=0, proto=0, flags=0):
            if flags & socket.AI_NUMERICHOST:
                return real(host, port, family, type, proto, flags)
            found = answer() if callable(answer) else answer
            if isinstance(found, Exception):
                raise found
            return [(socket.AF_INET, type, 6, "", (address, port)) for address in found]

        monkeypatch.setattr(socket, "getaddrinfo", look_up)

    return install


@pytest.fixture
def stuck(names, monkeypatch):
    """Make every lookup hang until the test ends, and return a list with one entry per lookup."""
    ended = threading.Event()
    begun = []

    def hang():
        begun.append(1)
        ended.wait(20)
        return []

    names(hang)
    monkeypatch.setattr(resolve_module, "RESOLVE_TIMEOUT", 0.2)
    yield begun
    ended.set()


def test_ascii_host_name_does_not_load_the_idna_codec():
    script = (
        "import sys, trio; from gossip.serving.resolve import resolve\n"
        "assert trio.run(resolve, 'localhost', 5)\n"
        "print('encodings.idna' in sys.modules)"
    )
    done = subprocess.run([sys.executable, "-c", script], capture_output=True, text=True, check=True)
    assert done.stdout == "False\n"


async def test_ip_address_resolves_to_itself():
    assert await resolve("127.0.0.1", 5) == [Address("127.0.0.1", 5)]
    assert await resolve("::1", 5) == [Address("::1", 5)]


async def test_a_name_with_both_families_is_ipv4_first_as_in_go(names):
    names(["::2", "10.0.0.2", "::1", "10.0.0.1"])
    assert [address.host for address in await resolve("web", 5)] == ["10.0.0.2", "10.0.0.1", "::2", "::1"]


async def test_duplicate_addresses_are_removed(names):
    names(["10.0.0.2", "10.0.0.1", "10.0.0.2"])
    assert await resolve("web", 5) == [Address("10.0.0.2", 5), Address("10.0.0.1", 5)]


@pytest.mark.parametrize("extra", [0, 1])
async def test_addresses_of_a_name_are_bounded(names, extra):
    names([f"10.0.{n // 256}.{n % 256}" for n in range(MAX_ADDRESSES_PER_NAME + extra)])
    assert len(await resolve("many", 5)) == MAX_ADDRESSES_PER_NAME


@pytest.mark.parametrize(
    ("answer", "text"),
    [
        (socket.gaierror(socket.EAI_NONAME, "Name or service not known"), "lookup web: no such host"),
        (
            socket.gaierror(socket.EAI_AGAIN, "Temporary failure in name resolution"),
            "lookup web: temporary failure in name resolution",
        ),
        (UnicodeError("label too long"), "lookup 'web': not a host name"),
    ],
)
async def test_failed_lookup_gives_the_reason(names, answer, text):
    names(answer)
    with pytest.raises(OSError, match=text):
        await resolve("web", 5)


@pytest.mark.parametrize(("letter", "reason"), [("a", "no such host"), ("ä", "not a host name")])
async def test_invalid_name_is_an_error(letter, reason):
    with pytest.raises(OSError, match=reason):
        await resolve(letter * 64 + ".example", 5)


async def test_unresponsive_resolver_times_out(stuck):
    with pytest.raises(OSError, match=r"lookup web: no answer within 0\.2s"):
        await resolve("web", 5)


async def test_stuck_lookups_block_only_their_own_threads(stuck):
    errors = []

    async def look_up():
        try:
            await resolve("web", 5)
        except OSError as error:
            errors.append(str(error))

    async with trio.open_nursery() as nursery:
        for _ in range(3 * MAX_LOOKUPS):
            nursery.start_soon(look_up)
    assert len(errors) == 3 * MAX_LOOKUPS
    assert len(stuck) == MAX_LOOKUPS
    assert trio.to_thread.current_default_thread_limiter().borrowed_tokens == 0
    with trio.fail_after(5):
        await trio.to_thread.run_sync(lambda: None)
        assert await resolve("127.0.0.1", 5) == [Address("127.0.0.1", 5)]


@pytest.mark.trio
async def test_only_the_latest_names_are_kept_off_the_search_list(monkeypatch):
    suffix = b""

    def look_up(host, port, family=0, type=0, proto=0, flags=0):
        if flags & socket.AI_NUMERICHOST or host.endswith(b"."):
            raise socket.gaierror(socket.EAI_NONAME, "unknown")
        return [(socket.AF_INET, type, 6, (host + suffix).decode(), ("10.0.0.1", port))]

    monkeypatch.setattr(socket, "getaddrinfo", look_up)
    monkeypatch.setattr(resolve_module, "MAX_DIRECT_NAMES", 2)
    resolver = SeedResolver(7946)
    for name in "abac":
        await resolver.resolve(name)
    suffix = b".corp.test"
    assert [name for name in "abc" if (await resolver.resolve(name)).addresses] == ["b"]
