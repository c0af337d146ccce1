"""Whatever happens at any system call, haproxy.cfg is wholly old or wholly new, and no edit is lost."""

import errno
import os
import stat
from contextlib import ExitStack, closing, contextmanager, suppress
from functools import cache
from itertools import count, groupby
from pathlib import Path
from tempfile import TemporaryDirectory

import pytest
from hypothesis import Phase, given, note
from hypothesis import strategies as st
from hypothesis.stateful import RuleBasedStateMachine, initialize, invariant, precondition, rule

from gossip.errors import ConfigError
from gossip.system.atomic_file import replace_file, write_in_place
from lb.haproxy.files import history
from lb.haproxy.files.config_file import ConfigFile, RejectedError
from lb.haproxy.files.edit_backup import back_up_edit
from lb.haproxy.files.origin import FileOnDisk
from lb.haproxy.files.permissions import hide_from_others
from lb.haproxy.files.swap import ChangedError
from lb.haproxy.process.validate import Validator
from lb.haproxy.render.render_config import RenderConfig
from lb.haproxy.render.renderer import Renderer
from lb.policy.plan import PlanConfig, make_plan
from lb.state_files import directory as directories
from lb.state_files.directory import SwapError
from tests.unit.properties.disk import Disk
from tests.unit.properties.models import BOTH, examples, given_choices, raises_if

needs_linux = pytest.mark.skipif(not hasattr(os, "O_PATH"), reason="gossip-lb needs Linux")

TARGET, GOOD = "haproxy.cfg", ".lb.good"
BYSTANDERS = (".lb.frozen", "notes.tmp")
VALIDATOR = Validator(("grep", "-q", "^global", "{file}"))
EDITS = ("edit in place", "edit by rename")
FAULTS = ("full disk", "crash", "power cut", "power cut that keeps renames", *EDITS)
CALL_NUMBERS = range(18)
MODES = (0o644, 0o600, 0o664)
faults = st.sampled_from((None, *FAULTS))
call_numbers = st.sampled_from(CALL_NUMBERS)


class Killed(BaseException):
    """The process is gone, so none of its later system calls happens."""


class Swaps(RuleBasedStateMachine):
    def __init__(self):
        super().__init__()
        self.directory = TemporaryDirectory()
        self.disk = Disk(Path(self.directory.name))
        self.path = self.disk.path / TARGET
        self.file = ConfigFile(self.path, VALIDATOR)
        self.versions = count(1)
        self.known = None  # the content that gossip-lb may replace
        self.unsaved_edit = None
        self.backups = {}

    @initialize(mode=st.sampled_from((*MODES, None)))
    def start(self, mode):
        for name in BYSTANDERS:
            (self.disk.path / name).touch()
        if mode:
            self.known = b"global # 0\n"
            self.path.write_bytes(self.known)
            self.path.chmod(mode)
        self.disk.sync(TARGET)
        self.restart()

    def teardown(self):
        self.file.close()
        self.disk.close()
        self.directory.cleanup()

    def restart(self):
        self.file.close()
        self.file = ConfigFile(self.path, VALIDATOR)
        with self.disk.watched(lambda _: None):
            assert self.file.open() == ""
        assert not self.candidates()

    def candidates(self):
        return set(self.disk.path.glob(".lb.*.tmp"))

    def mode(self, name=TARGET):
        path = self.disk.path / name
        return stat.S_IMODE(path.stat().st_mode) if path.exists() else 0o640

    def attempt(self, action, name, content, fault=None, at=0):
        """Run `action`, which writes `content` to `name`, with `fault` before its system call number `at`.

        Return whether the action has succeeded.
        """
        whole = {content, *self.disk.possible_contents(name)}
        leftovers, calls = self.candidates(), []

        def check_whole():
            assert self.disk.possible_contents(name) <= whole, (
                f"a crash or power cut after {calls} damages {name}"
            )

        def before_call(call):
            check_whole()
            calls.append(call)
            if fault is None or len(calls) <= at:
                return
            if fault not in ("full disk", *EDITS):
                raise Killed
            if len(calls) > at + 1:
                return
            note(f"# {fault} before the last call of {calls}")
            if fault == "full disk":
                raise OSError(errno.ENOSPC, os.strerror(errno.ENOSPC))
            self.edit(fault)
            whole.add(self.unsaved_edit)

        has_succeeded = False
        try:
            with self.disk.watched(before_call):
                action()
            has_succeeded = True
        except SwapError:
            if fault is None:
                raise
        except Killed:
            if fault != "crash":
                self.disk.cut_power(keeps_renames=fault != "power cut")
            self.restart()
        check_whole()
        if calls[at : at + 1] != ["unlink"]:
            assert self.candidates() <= leftovers
        return has_succeeded

    @rule(how=st.sampled_from(EDITS))
    def edit(self, how):
        self.unsaved_edit = b"edited # %d\n" % next(self.versions)
        written = self.path if how == "edit in place" else self.path.with_suffix(".new")
        written.write_bytes(self.unsaved_edit)
        written.replace(self.path)
        self.disk.sync(TARGET)

    @rule(fault=faults, at=call_numbers, padding=st.sampled_from((0, 9000)), validates=st.booleans())
    def swap(self, fault, at, padding, validates):
        content, mode = b"global # %d\n" % next(self.versions) + b"#" * padding, self.mode()

        may_replace = None if fault is None and not self.unsaved_edit else [self.known]

        def swap():
            assert self.file.swap(content, may_replace=may_replace, should_validate=validates)

        with raises_if(self.unsaved_edit and not fault, ChangedError):
            if self.attempt(swap, TARGET, content, fault, at):
                assert self.disk.possible_contents(TARGET) == {content}, "a finished swap is not durable"
                assert self.mode() == mode
                assert not self.file.swap(content)

    @rule()
    def swap_in_an_invalid_file(self):
        with pytest.raises(RejectedError):
            self.attempt(lambda: self.file.swap(b"invalid"), TARGET, self.disk.read(TARGET))

    @precondition(lambda self: self.path.exists())
    @rule(opens_before=st.sampled_from(("renameat2", "open")))
    def swap_while_an_editor_writes(self, opens_before):
        def open_editor(call):
            if call == opens_before:
                editors.enter_context(self.path.open("ab"))

        content = self.disk.read(TARGET)
        with ExitStack() as editors, self.disk.watched(open_editor), pytest.raises(SwapError):
            self.file.swap(b"global", may_replace=[self.known], should_validate=False)
        assert self.disk.read(TARGET) == content, "the editor writes to a file that was replaced"

    @precondition(lambda self: self.unsaved_edit)
    @rule(fault=faults, at=call_numbers)
    def back_up(self, fault, at):
        edit = self.unsaved_edit
        if self.attempt(lambda: back_up_edit(self.file, self.known, edit), TARGET, edit, fault, at):
            files = self.disk.after_power_cut(keeps_renames=False)
            copies = {name: edit for name in files if ".edited-" in name and files[name] == edit}
            assert copies, "the edit has no durable backup"
            self.backups |= copies
            if self.unsaved_edit == edit:
                self.unsaved_edit = None

    @rule(fault=faults, at=call_numbers, secret=st.sampled_from((b"", b"stats auth a:b")))
    def save_good(self, fault, at, secret):
        content, mode = b"global # %d\n" % next(self.versions) + secret, self.mode()
        if self.attempt(lambda: self.file.save_good(content), GOOD, content, fault, at):
            assert self.disk.possible_contents(GOOD) == {content} == {self.file.read_good()}
        if not fault:
            assert self.mode(GOOD) == (mode & 0o770 if secret else mode)

    @rule()
    def start_a_second_process(self):
        with self.disk.watched(lambda _: None), self.file.files.candidate(TARGET, b"") as in_use:
            with pytest.raises(ConfigError):
                ConfigFile(self.path, VALIDATOR).open()
            assert in_use.exists()

    @invariant()
    def no_edit_is_lost(self):
        if self.unsaved_edit:
            assert self.disk.possible_contents(TARGET) == {self.unsaved_edit}
        else:
            self.known = self.file.read()
        for name, content in (dict.fromkeys(BYSTANDERS, b"") | self.backups).items():
            assert self.disk.read(name) == content


TestSwaps = needs_linux(Swaps.TestCase)
TestSwaps.settings = examples(
    25, stateful_step_count=12, phases=[Phase.generate, Phase.shrink], report_multiple_bugs=False
)


@needs_linux
@examples(8, phases=[Phase.generate], report_multiple_bugs=False)
@given(
    st.sampled_from([*((fault, 0o644) for fault in FAULTS), ("edit by rename", None), ("full disk", None)])
)
def test_fault_at_each_call_in_turn_loses_nothing(case):
    fault, mode = case
    for at in CALL_NUMBERS:
        state = Swaps()
        try:
            state.start(mode)
            state.swap(fault, at, padding=0, validates=False)
            state.no_edit_is_lost()
            state.edit("edit in place")
            for backup_fault in (fault, None):
                if state.unsaved_edit:
                    state.back_up(backup_fault, at)
                state.no_edit_is_lost()
        finally:
            state.teardown()


@contextmanager
def opened_file(validator=VALIDATOR):
    with TemporaryDirectory() as directory, closing(Disk(Path(directory))) as disk:
        (disk.path / TARGET).write_bytes(b"old")
        with closing(ConfigFile(disk.path / TARGET, validator)) as file, disk.watched(lambda _: None):
            file.open()
            yield file


@needs_linux
@given_choices(20, can_exchange=BOTH, edited=('"$1"', f'"${{1%/*}}/{TARGET}"', "/dev/null"))
def test_edit_during_the_validation_stops_the_swap_on_any_file_system(can_exchange, edited):
    editor = Validator(("sh", "-c", f"printf edit > {edited}", "sh", "{file}"))
    with opened_file(editor) as file, pytest.MonkeyPatch.context() as patch:
        if not can_exchange:
            patch.setattr(directories, "_renameat2", lambda *_: -1)
        expected = b"edit" if TARGET in edited else b"old"
        with raises_if(edited != "/dev/null", SwapError):
            file.swap(b"new", may_replace=[b"old"])
            expected = b"new"
        assert file.read() == expected


@needs_linux
@examples(15)
@given(st.lists(st.sampled_from([b"a", b"b", b"c"]), min_size=4, max_size=9))
def test_each_edit_has_one_backup_even_if_contents_repeat(edits):
    with opened_file() as file:
        paths = [file.back_up(content, "edited") for content in edits]
        assert [path.read_bytes() for path in paths] == edits
        assert len(set(paths)) == len(list(groupby(edits)))


IS_ROOT = os.geteuid() == 0
OWNERS = (0, 1, 2) if IS_ROOT else (os.geteuid(),)
GROUPS = (0, 1, 2) if IS_ROOT else (os.getegid(), *os.getgroups())


@needs_linux
@given_choices(40, owner=OWNERS, group=GROUPS, mode=MODES, has_attributes=BOTH, has_secret=BOTH)
def test_new_files_have_the_owner_and_permissions_of_the_old_file(
    owner, group, mode, has_attributes, has_secret
):
    def access(path):
        found, attributes = path.stat(), {name: os.getxattr(path, name) for name in os.listxattr(path)}
        return found.st_uid, found.st_gid, found.st_mode, attributes

    content = b"user a password b" if has_secret else b"new"
    with opened_file() as file:
        file.target.chmod(mode)
        with suppress(OSError):  # the user namespace may lack the IDs, and the file system the attributes
            os.chown(file.target, owner, group)
            if has_attributes:
                with file.target.open() as old:
                    hide_from_others(old.fileno(), reader=3)
                os.setxattr(file.target, "user.note", b"kept")
        before = access(file.target)
        file.swap(content, should_validate=False)
        assert access(file.target) == before
        backup = file.back_up(content, "edited")
        file.passwords.use_haproxy_user(lambda: file.target.stat().st_uid)
        file.passwords.hide_in_target()
        assert access(backup) == access(file.target)
        assert backup.stat().st_mode == before[2] & ~(stat.S_IRWXO if has_secret else 0)


@given_choices(100, size=(1, 0, 9000), failing_call=range(16), mode=MODES, durable=BOTH)
def test_replaced_state_file_is_wholly_old_or_wholly_new(size, failing_call, mode, durable):
    old, new, calls = b"old", b"n" * size, count()

    def before_call(_):
        nonlocal expected
        found = disk.possible_contents("state") if durable else {disk.read("state")}
        assert found <= {old, new}
        if next(calls) == failing_call:
            expected = disk.read("state")  # the new content, if only the directory's sync fails
            raise OSError(errno.ENOSPC, os.strerror(errno.ENOSPC))

    with TemporaryDirectory() as directory, closing(Disk(Path(directory))) as disk:
        path, expected = disk.path / "state", old
        path.write_bytes(old)
        disk.sync("state")
        with suppress(OSError), disk.watched(before_call):
            replace_file(path, new, prefix="new.", mode=mode, durable=durable)
            expected = new
            assert stat.S_IMODE(path.stat().st_mode) == mode
            assert not durable or disk.possible_contents("state") == {new}
        assert {each: each.read_bytes() for each in disk.path.iterdir()} == {path: expected}
        if durable:
            assert disk.possible_contents("state") <= {old, new}
        with disk.watched(lambda _: None):
            write_in_place(path, b"xy")
        assert disk.after_power_cut(keeps_renames=True) == {"state": b"xy"}


@examples(15)
@given(st.lists(st.tuples(st.sampled_from([b"a", b"b", b"c"]), st.booleans(), st.booleans()), min_size=10))
def test_history_keeps_the_newest_changes_across_crashes(changes):
    with TemporaryDirectory() as directory, pytest.MonkeyPatch.context() as patch:
        patch.setattr(history, "MAX_ENTRIES", 3)
        patch.setattr(history, "MAX_FILES", 2)
        stored, expected = history.History(Path(directory)), []
        for content, again, crashes in changes:
            stored.record(content, content.decode(), again=again)
            if again or expected[-1:] != [content]:
                expected.append(content)
            entries = stored.entries()
            assert len(entries) <= 6
            assert [(each.id, each.reason.encode()) for each in entries[-3:]] == [*enumerate(expected, 1)][
                -3:
            ]
            assert list(map(stored.content, entries[-2:])) == expected[-2:]
            if crashes:
                with Path(directory, history.LOG_NAME).open("ab") as log:
                    log.write(b'{"id": ')
                stored = history.History(Path(directory))


@cache
def generated(*backends):
    return Renderer(RenderConfig()).render(make_plan([], PlanConfig(backends=backends)).plan)


@given_choices(40, found=("newer", "missing", "empty", "truncated", "edited", "foreign"), is_good_intact=BOTH)
def test_only_a_damaged_generated_file_is_repaired_and_only_from_an_intact_copy(found, is_good_intact):
    good = generated("web")
    damaged = {"missing": None, "empty": b"", "truncated": good[:20], "edited": good + b"# edit\n"}
    content = (damaged | {"newer": generated("web", "api"), "foreign": b"global\n"})[found]
    on_disk = FileOnDisk(content, good if is_good_intact else good + b"x")
    assert on_disk.is_repairable == (found in damaged and is_good_intact)
    assert on_disk.is_intact == (found == "newer")
    if is_good_intact:
        assert on_disk.left == (good if found in damaged else content)
        assert on_disk.server_source == (None if found == "foreign" else good)
