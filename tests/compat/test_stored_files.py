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

from gossip.agent.config.sources import load_config
from gossip.agent.state.holds_file import restore_tags
from gossip.agent.state.key_file import read_key_file
from gossip.agent.state.snapshot_format import read_snapshot
from gossip.drain.holds import Phase, holds_in
from gossip.serf.saved_state import KnownPeer, SavedState
from gossip.sim.scenario import read_scenario
from gossip.system.runtime_directory import boot_id
from gossip.wire.address import Address
from lb.daemon.fast_start import START_NAME, read_start
from lb.haproxy.api.show_servers import AdminState, parse_table
from lb.haproxy.config.managed_block import remove_managed_blocks
from lb.haproxy.files.config_file import ConfigFile
from lb.haproxy.files.fallback_config import REPLACED_NAME, FallbackConfig
from lb.haproxy.files.history import FOLDER_NAME, History
from lb.haproxy.files.origin import FileOrigin
from lb.haproxy.process.discovery import ProcessRecord, identify
from lb.haproxy.process.validate import Validator
from lb.haproxy.render.renderer import RenderConfig, Renderer
from lb.haproxy.sync.freeze import FREEZE_NAME, read_freeze
from lb.haproxy.sync.restore import restore_servers
from lb.haproxy.sync.worker_record import read_record
from lb.haproxy.takeover.take_over import read_carried, with_carried
from lb.peers.cache import read_peer_cache
from lb.peers.drain_store import DrainStore
from lb.policy.plan import PlanConfig, Registration, make_plan
from lb.policy.view import ServerName
from tests.support import haproxy_program
from tests.support.releases import LAST_RELEASE

FILES = Path(__file__).parent / "files"
LAST_SITE, LAST_MARKED = f"lb-{LAST_RELEASE}", f"marked-{LAST_RELEASE}"

SERVERS = {f"web-{number}": f"10.0.0.{number}" for number in (1, 3, 4)}


@pytest.fixture
def site(request: pytest.FixtureRequest, tmp_path: Path) -> ConfigFile:
    """Provide one version's directory, with the haproxy.cfg that the current gossip-lb would find."""
    shutil.copytree(FILES / request.param, tmp_path, dirs_exist_ok=True)
    return ConfigFile(tmp_path / "haproxy.cfg", Validator())


def of(*directories: str) -> pytest.MarkDecorator:
    """Run a test with each of these directories, and with the last release's."""
    return pytest.mark.parametrize("site", [*directories, LAST_SITE], indirect=True)


def only_of(*directories: str) -> pytest.MarkDecorator:
    return pytest.mark.parametrize("site", directories, indirect=True)


def as_json(value: object) -> object:
    return json.loads(msgspec.json.encode(value))


# --- the agent's files ----------------------------------------------------------------------------------


def test_a_snapshot_has_its_members_and_clocks():
    saved = read_snapshot((FILES / "snapshot-54e46e9").read_bytes(), rejoin=False).saved
    peers = {f"web-{number}": f"10.0.0.{number}" for number in (1, 2)} | {"web 5é": "10.0.0.5"}
    in_order = tuple(sorted(saved.peers, key=lambda peer: peer.address.host))
    assert msgspec.structs.replace(saved, peers=in_order) == SavedState(
        member_time=5,
        event_time=2,
        query_time=1,
        peers=tuple(KnownPeer(name, Address(host, 7946)) for name, host in peers.items()),
        failed=(KnownPeer("web-3", Address("10.0.0.3", 7946)),),
    )


@pytest.mark.parametrize("version", ["49863ca", LAST_RELEASE])
def test_a_key_ring_has_its_keys_and_the_same_primary_one(version):
    path = FILES / f"keyring-{version}.json"
    assert read_key_file(path).keys == (b"A" * 32, bytes(range(16)))


def test_a_snapshot_of_the_last_release_has_its_members_and_clocks():
    saved = read_snapshot((FILES / f"snapshot-{LAST_RELEASE}").read_bytes(), rejoin=False).saved
    assert {peer.name: peer.address.host for peer in saved.peers} == SERVERS | {"lb-1": "10.0.0.100"}
    assert saved.failed == (KnownPeer("web-5", Address("10.0.0.5", 7946)),)
    assert (saved.member_time, saved.event_time, saved.query_time) == (5, 1, 16)


@pytest.mark.parametrize(
    ("version", "tags"),
    [
        ("a2c8188", {"empty": "", "note": 'two words, "ünïcode"', "role": "web"}),
        (LAST_RELEASE, {"port": "8080", "rel.@role": "v1", "role": "backend", "version": "3"}),
    ],
)
def test_a_tags_file_has_its_tags(version, tags):
    config = load_config({"node_name": "a", "tags_file": str(FILES / f"tags-{version}.json")}, [], {})
    assert config.tags == tags


@pytest.mark.parametrize("file", sorted(FILES.glob("holds-*")), ids=lambda path: path.stem)
def test_a_restarted_agent_has_all_its_holds_and_releases(file, tmp_path):
    stored, path = json.loads(file.read_bytes()), tmp_path / "holds.json"
    path.write_text(json.dumps(stored | {"boot": boot_id()}))
    assert restore_tags(path, {}) == stored["holds"]


def test_a_failed_deploy_is_still_a_fallback_after_a_reboot(tmp_path):
    tags = restore_tags(Path(shutil.copy(FILES / "holds-db27e75-fallback.json", tmp_path)), {})
    (hold,) = holds_in(tags)
    assert (hold.phase, hold.release, hold.is_fallback) == (Phase.FAILED, "v2", True)
    assert "GET /missing" in hold.reason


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


@of("lb-10fc945", "lb-6298df1", "lb-cc6e4a4", "lb-2a400aa")
def test_generated_config_is_recognized_and_its_servers_are_restored(site):
    inherited = restore_servers(site, PlanConfig())
    assert inherited.origin is FileOrigin.OURS
    found = {claim.member: claim.host for claim in inherited.claims}
    assert found == SERVERS | {name: host for name, host in found.items() if name == "web-2"}


@of("lb-10fc945")
def test_the_last_known_good_configuration_replaces_a_damaged_one(site):
    whole = site.read()
    site.target.write_bytes(whole[:1000])
    inherited = restore_servers(site, PlanConfig())
    assert inherited.origin is FileOrigin.REPAIRABLE
    assert {claim.member for claim in inherited.claims} >= SERVERS.keys()
    assert site.read_good() == whole


@only_of("marked-81c6da5", LAST_MARKED)
def test_managed_block_is_recognized_and_its_servers_are_restored(site):
    inherited = restore_servers(site, PlanConfig())
    assert inherited.origin is FileOrigin.SHARED
    assert {claim.member: claim.host for claim in inherited.claims} == SERVERS
    whole = site.read()
    site.target.write_bytes(remove_managed_blocks(whole))
    assert b"gossip-lb" not in site.read()
    assert site.read_good() == whole


@of("lb-16b912d")
def test_server_state_file_lists_every_server(site):
    table = (site.directory / ".lb.state").read_text()
    found = {address.name.server: address.host for address in parse_table(table)}
    assert len(found) == len(table.splitlines()) - 2  # the format version and the column names
    assert found == {name: f"10.0.0.{name[-1]}" for name in found}


@only_of("lb-088efd9")
def test_lines_preserved_by_take_over_are_kept(site):
    carried = read_carried(site.directory)
    assert as_json(carried) == json.loads((site.directory / ".lb.carried").read_bytes())
    text = Renderer(with_carried(RenderConfig(), carried)).render(PLAN).decode()
    kept = {line.strip() for line in text.splitlines()}
    assert kept >= {*carried.global_lines, *carried.defaults_lines, "timeout client 50000ms", "user haproxy"}


@of("lb-6298df1", LAST_MARKED)
def test_the_worker_and_its_drained_servers_are_remembered(site):
    path = site.directory / ".lb.worker"
    stored = json.loads(path.read_bytes())
    stored.pop("lacking", None)  # servers that were waiting for a reload; no longer used
    path.write_bytes(json.dumps({**stored, "lacking": [{"backend": "web", "server": "web-1"}]}).encode())
    record = read_record(site)
    if (site.directory / ".lb.manual").exists():
        stored.pop("manual", None)  # that file has the states which an operator set
    assert stored.items() <= as_json(record).items()
    assert record.trusts(record.worker, site.read())


@of("lb-843f2da")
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


@of("lb-2c220ef")
def test_members_of_the_previous_run_are_contacted_again(site):
    path = site.directory / ".lb.members"
    assert list(read_peer_cache(path)) == json.loads(path.read_bytes())
    assert len(read_peer_cache(path)) == 3


@of("lb-cc6e4a4")
def test_stored_operator_commands_still_apply(site):
    drains = DrainStore(site)
    drains.load()
    assert list(drains.members) == ["web-3"]
    assert read_record(site).manual == ((ServerName("web", "web-5"), AdminState.MAINT),)


@of("lb-cc6e4a4")
def test_a_freeze_still_applies(site):
    assert as_json(read_freeze(site)) == json.loads((site.directory / FREEZE_NAME).read_bytes())


@of("lb-cc6e4a4")
def test_the_history_has_each_change_with_its_file(site):
    history = History(site.directory / FOLDER_NAME)
    entries = history.entries()
    assert [entry.id for entry in entries] == list(range(1, len(entries) + 1))
    assert any("web-2 left" in entry.reason for entry in entries)
    assert all(history.content(entry) for entry in entries)
    assert history.content(entries[-1]) == site.read()


@of("lb-cc6e4a4")
def test_stored_haproxy_start_command_is_read(site):
    path = site.directory / START_NAME
    path.chmod(0o600)
    assert as_json(read_start(path)) == json.loads(path.read_bytes())


@of()
def test_file_that_haproxy_refused_is_put_back(site):
    refused = (site.directory / REPLACED_NAME).read_bytes()
    FallbackConfig(site).restore_original()
    assert site.read() == refused == site.read_good() + b"    no such keyword\n"


# --- a template of one's own ----------------------------------------------------------------------------

PLAN = make_plan([Registration("web", "web-1", "10.0.0.1", 8080, 100)], PlanConfig(backends=("web",))).plan


@pytest.mark.haproxy
def test_template_of_the_last_release_renders_every_server(tmp_path):
    template = (FILES / f"template-{LAST_RELEASE}.j2").read_text()
    rendered = Renderer(RenderConfig(stats_bind="127.0.0.1:8404"), template).render(PLAN)
    assert b"\n    server web-1 10.0.0.1:8080 id 1148295930 weight 100 check" in rendered
    path = tmp_path / "haproxy.cfg"
    path.write_bytes(rendered)
    done = haproxy_program.check(path)
    assert done.returncode == 0, done.stderr
