"""Files stored by earlier versions can still be read without loss.

Each file in `files/` was written by the commit in its name. See files/README.md.
"""

import json
import os
import shutil
import tomllib
from pathlib import Path

import msgspec
import pytest

from gossip.agent.config import load_config
from gossip.agent.state.holds_file import restore_tags
from gossip.agent.state.key_file import read_key_file
from gossip.agent.state.snapshot_format import read_snapshot
from gossip.serf.saved_state import KnownPeer, SavedState
from gossip.sim.scenario import read_scenario
from gossip.wire.address import Address
from lb.daemon.fast_start import START_NAME, read_start
from lb.haproxy.api.show_servers import AdminState, parse_table
from lb.haproxy.config.managed_block import remove_managed_blocks
from lb.haproxy.files.config_file import ConfigFile
from lb.haproxy.files.history import FOLDER_NAME, History
from lb.haproxy.files.origin import FileOrigin
from lb.haproxy.process.discovery import ProcessRecord, identify
from lb.haproxy.process.validate import Validator
from lb.haproxy.render.renderer import RenderConfig, Renderer
from lb.haproxy.sync.freeze import read_freeze
from lb.haproxy.sync.restore import restore_servers
from lb.haproxy.sync.worker_record import read_record
from lb.haproxy.takeover.take_over import read_carried, with_carried
from lb.peers.cache import read_peer_cache
from lb.peers.drain_store import DrainStore
from lb.policy.plan import PlanConfig, Registration, make_plan
from lb.policy.view import ServerName
from tests.support import haproxy_program
from tests.support.releases import RELEASES, releases_since

FILES = Path(__file__).parent / "files"
SITES = sorted(FILES.glob("lb-*"))
"""The directories that contain a haproxy.cfg."""
MARKED = [f"marked-{commit}" for commit in ("81c6da5", *releases_since("a4489ae"))]
"""The directories whose haproxy.cfg is user-managed."""

SERVERS = {f"web-{number}": f"10.0.0.{number}" for number in (1, 3, 4)}


@pytest.fixture
def site(request: pytest.FixtureRequest, tmp_path: Path) -> ConfigFile:
    """Provide one version's directory, with the haproxy.cfg that the current gossip-lb would find."""
    shutil.copytree(FILES / request.param, tmp_path, dirs_exist_ok=True)
    return ConfigFile(tmp_path / "haproxy.cfg", Validator())


def of(*versions: str) -> pytest.MarkDecorator:
    names = [version if "-" in version else f"lb-{version}" for version in versions]
    return pytest.mark.parametrize("site", names, indirect=True)


# --- the agent's files ----------------------------------------------------------------------------------


@pytest.mark.parametrize(("version", "query_time"), [("54e46e9", 1), ("931629c", 1), ("81c6da5", 3)])
def test_a_snapshot_has_its_members_and_clocks(version, query_time):
    saved = read_snapshot((FILES / f"snapshot-{version}").read_bytes(), rejoin=False).saved
    peers = {f"web-{number}": f"10.0.0.{number}" for number in (1, 2)} | {"web 5é": "10.0.0.5"}
    in_order = tuple(sorted(saved.peers, key=lambda peer: peer.address.host))
    assert msgspec.structs.replace(saved, peers=in_order) == SavedState(
        member_time=5,
        event_time=2,
        query_time=query_time,
        peers=tuple(KnownPeer(name, Address(host, 7946)) for name, host in peers.items()),
        failed=(KnownPeer("web-3", Address("10.0.0.3", 7946)),),
    )


@pytest.mark.parametrize("version", ["49863ca", "81c6da5"])
def test_a_key_ring_has_its_keys_and_the_same_primary_one(version):
    path = FILES / f"keyring-{version}.json"
    assert read_key_file(path).keys == (b"A" * 32, bytes(range(16)))


@pytest.mark.parametrize(("version", "more"), [("a2c8188", {}), ("81c6da5", {"version": "3"})])
def test_a_tags_file_has_its_tags(version, more):
    config = load_config({"node_name": "a", "tags_file": str(FILES / f"tags-{version}.json")}, [], {})
    assert config.tags == {"empty": "", "note": 'two words, "ünïcode"', "role": "web"} | more


@pytest.mark.parametrize(
    ("version", "clocks"),
    [
        ("db27e75", (3, 1, 2)),
        ("6cbb2d8", (4, 0, 1)),
        ("a4489ae", (6, 0, 1)),
        ("5813b07", (5, 0, 1)),
        ("e339ba1", (7, 0, 1)),
        ("cc2239a", (4, 0, 5)),
        ("f37d215", (8, 0, 5)),
        ("f3d4ed0", (6, 0, 5)),
        ("76e3c7a", (5, 0, 14)),
    ],
)
def test_the_agent_files_of_a_release_open(version, clocks, tmp_path):
    saved = read_snapshot((FILES / f"snapshot-{version}").read_bytes(), rejoin=False).saved
    assert {peer.name for peer in saved.peers} == {"lb-1", *SERVERS}
    assert saved.failed == (KnownPeer("web-5", Address("10.0.0.5", 7946)),)
    assert (saved.member_time, saved.event_time, saved.query_time) == clocks
    config = load_config({"node_name": "a", "tags_file": str(FILES / f"tags-{version}.json")}, [], {})
    assert config.tags == {"port": "8080", "role": "backend", "version": "3"}
    holds = Path(shutil.copy(FILES / f"holds-{version}-release.json", tmp_path))
    assert restore_tags(holds, {}) == {"rel.@role": "v1"}


# --- scenarios ------------------------------------------------------------------------------------------


def test_scenario_keeps_all_its_settings_and_actions():
    text = (FILES / "scenario-420f587.toml").read_text()
    stored = tomllib.loads(text)
    assert len({act["do"] for act in stored["acts"]}) == 15
    assert tomllib.loads(read_scenario(text).text()) == stored


@pytest.mark.parametrize(
    ("name", "key", "value"),
    [
        ("scenario-d22d7ee.toml", "leave_recheck_interval", 20.0),
        ("scenario-e9f26d7.toml", "buffered_messages", 32 * 256),
    ],
)
def test_old_name_of_a_protocol_parameter_still_works(name, key, value):
    assert getattr(read_scenario((FILES / name).read_text()).config(), key) == value


# --- beside haproxy.cfg ---------------------------------------------------------------------------------


@of(*(path.name.removeprefix("lb-") for path in SITES))
def test_generated_config_is_recognized_and_its_servers_are_restored(site):
    inherited = restore_servers(site, PlanConfig())
    assert inherited.origin is FileOrigin.OURS
    found = {claim.member: claim.host for claim in inherited.claims}
    assert found == SERVERS | {name: host for name, host in found.items() if name == "web-2"}


@of(*(path.name.removeprefix("lb-") for path in SITES))
def test_the_last_known_good_configuration_replaces_a_damaged_one(site):
    whole = site.read()
    site.target.write_bytes(whole[:1000])
    inherited = restore_servers(site, PlanConfig())
    assert inherited.origin is FileOrigin.REPAIRABLE
    assert {claim.member for claim in inherited.claims} >= SERVERS.keys()
    assert site.read_good() == whole


@of(*MARKED)
def test_managed_block_is_recognized_and_its_servers_are_restored(site):
    inherited = restore_servers(site, PlanConfig())
    assert inherited.origin is FileOrigin.SHARED
    assert {claim.member: claim.host for claim in inherited.claims} == SERVERS
    whole = site.read()
    site.target.write_bytes(remove_managed_blocks(whole))
    assert b"gossip-lb" not in site.read()
    assert site.read_good() == whole


@of(
    "16b912d",
    "088efd9",
    "6298df1",
    "843f2da",
    "2c220ef",
    "931629c",
    "cc6e4a4",
    "81c6da5",
    "marked-81c6da5",
)
def test_server_state_file_lists_every_server(site):
    table = (site.directory / ".lb.state").read_text()
    found = {address.name.server: address.host for address in parse_table(table)}
    assert len(found) == len(table.splitlines()) - 2  # the format version and the column names
    assert found == {name: f"10.0.0.{name[-1]}" for name in found}


@of("088efd9")
def test_lines_preserved_by_take_over_are_kept(site):
    carried = read_carried(site.directory)
    assert json.loads(msgspec.json.encode(carried)) == json.loads(
        (site.directory / ".lb.carried").read_bytes()
    )
    text = Renderer(with_carried(RenderConfig(), carried)).render(PLAN).decode()
    kept = {line.strip() for line in text.splitlines()}
    assert kept >= {*carried.global_lines, *carried.defaults_lines, "timeout client 50000ms", "user haproxy"}


@of(
    "6298df1",
    "843f2da",
    "2c220ef",
    "931629c",
    "cc6e4a4",
    "81c6da5",
    "432d58f",
    "2a400aa",
    *releases_since("db27e75"),
    *MARKED,
)
def test_the_worker_and_its_drained_servers_are_remembered(site):
    path = site.directory / ".lb.worker"
    stored = json.loads(path.read_bytes())
    stored.pop("lacking", None)  # servers that were waiting for a reload; no longer used
    path.write_bytes(json.dumps({**stored, "lacking": [{"backend": "web", "server": "web-1"}]}).encode())
    record = read_record(site)
    if (site.directory / ".lb.manual").exists():
        stored.pop("manual", None)  # that file has the states which an operator set
    assert stored.items() <= json.loads(msgspec.json.encode(record)).items()
    assert record.trusts(record.worker, site.read())


@of(
    "843f2da",
    "2c220ef",
    "931629c",
    "cc6e4a4",
    "81c6da5",
    "432d58f",
    "2a400aa",
    *releases_since("db27e75"),
    "marked-81c6da5",
)
def test_haproxy_started_by_the_previous_run_is_found(site):
    record = ProcessRecord(site.directory / ".lb.haproxy")
    stored = json.loads(record.path.read_bytes())
    assert record.find() is None  # that process exited long ago, on another machine
    me = identify(os.getpid())
    boot = Path("/proc/sys/kernel/random/boot_id").read_text().strip()
    alive = {"pid": me.pid, "start_time": me.start_time, "boot_id": boot}
    assert stored.keys() == alive.keys()
    record.path.write_text(json.dumps(alive))
    assert record.find() == me


@of(
    "2c220ef",
    "931629c",
    "cc6e4a4",
    "81c6da5",
    "432d58f",
    "2a400aa",
    *releases_since("db27e75"),
    *MARKED,
)
def test_members_of_the_previous_run_are_contacted_again(site):
    path = site.directory / ".lb.members"
    assert list(read_peer_cache(path)) == json.loads(path.read_bytes())
    assert len(read_peer_cache(path)) == 3


@of("cc6e4a4", "81c6da5", "432d58f", "2a400aa", *releases_since("db27e75"))
def test_stored_operator_commands_still_apply(site):
    drains = DrainStore(site)
    drains.load()
    assert list(drains.members) == ["web-3"]
    assert read_record(site).manual == ((ServerName("web", "web-5"), AdminState.MAINT),)


@of("cc6e4a4", "81c6da5", "432d58f", "2a400aa")
def test_a_freeze_still_applies(site):
    assert read_freeze(site).reason in ("a person froze it", "an operator froze it")


@of("cc6e4a4", "81c6da5", "432d58f", "2a400aa", *releases_since("db27e75"))
def test_the_history_has_each_change_with_its_file(site):
    history = History(site.directory / FOLDER_NAME)
    entries = history.entries()
    assert [entry.id for entry in entries] == list(range(1, len(entries) + 1))
    assert any("web-2 left" in entry.reason for entry in entries)
    assert all(history.content(entry) for entry in entries)
    assert history.content(entries[-1]) == site.read()


@of("cc6e4a4", "81c6da5", "432d58f", "2a400aa", *releases_since("db27e75"))
def test_stored_haproxy_start_command_is_read(site):
    path = site.directory / START_NAME
    path.chmod(0o600)
    assert json.loads(msgspec.json.encode(read_start(path))) == json.loads(path.read_bytes())


# --- a template of one's own ----------------------------------------------------------------------------

PLAN = make_plan([Registration("web", "web-1", "10.0.0.1", 8080, 100)], PlanConfig(backends=("web",))).plan


@pytest.mark.haproxy
@pytest.mark.parametrize("version", ["088efd9", *RELEASES])
def test_stored_template_renders_every_server(version, tmp_path):
    template = (FILES / f"template-{version}.j2").read_text()
    rendered = Renderer(RenderConfig(stats_bind="127.0.0.1:8404"), template).render(PLAN)
    assert b"\n    server web-1 10.0.0.1:8080 id 1148295930 weight 100 check" in rendered
    path = tmp_path / "haproxy.cfg"
    path.write_bytes(rendered)
    done = haproxy_program.check(path)
    assert done.returncode == 0, done.stderr
