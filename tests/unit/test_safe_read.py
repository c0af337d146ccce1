"""Reading text and TOML files within limits."""

import os
from pathlib import Path

import pytest
from hypothesis import given
from hypothesis import strategies as st

from gossip.errors import ConfigError
from gossip.system.safe_read import MAX_FILE_BYTES, MAX_KEY_PARTS, parse_toml, read_bounded, read_text
from lb.state_files.directory import Directory, SwapError
from lb.system.file_watch import is_being_written


def error_of(read, *args):
    with pytest.raises(ConfigError) as caught:
        read(*args)
    text = str(caught.value)
    assert len(text.splitlines()) == 1
    assert len(text) < 300
    return text


def test_a_table_is_read(tmp_path):
    path = tmp_path / "x.toml"
    path.write_text("a = 1\n[b]\nc = 'ü'", "utf-8")
    assert parse_toml(read_text(path, "file"), str(path)) == {"a": 1, "b": {"c": "ü"}}


def test_key_with_the_maximum_number_of_parts_is_accepted():
    table = parse_toml(".".join(["a"] * MAX_KEY_PARTS) + " = 1", "x")
    for _ in range(MAX_KEY_PARTS):
        table = table["a"]
    assert table == 1


@pytest.mark.parametrize(
    "text", ["a" * 1_000_000, "a." * 60 + "b" * 900_000, '"' * 500_000, "a.b c" * 200_000]
)
def test_check_for_deep_keys_takes_linear_time(text):
    with pytest.raises(ConfigError):
        parse_toml(text, "x")


def test_file_size_limit_is_exact(tmp_path):
    path = tmp_path / "x"
    path.write_bytes(bytes(MAX_FILE_BYTES))
    assert len(read_bounded(path, "file")) == MAX_FILE_BYTES
    path.write_bytes(bytes(MAX_FILE_BYTES + 1))
    assert error_of(read_bounded, path, "file") == f"cannot read file {path}: longer than 1048576 bytes"


def test_non_regular_file_is_rejected_without_blocking(tmp_path):
    os.mkfifo(tmp_path / "pipe")
    for path in ("/dev/zero", tmp_path / "pipe"):
        assert error_of(read_bounded, path, "file") == f"cannot read file {path}: not a regular file"
    assert error_of(read_bounded, tmp_path, "file") == f"cannot read file {tmp_path}: is a directory"


@pytest.mark.parametrize(
    ("path", "reason"), [("/none", "no such file or directory"), ("a\0b", "a null byte in the path")]
)
def test_open_error_gives_the_reason(path, reason):
    assert error_of(read_bounded, path, "file").endswith(reason)


@pytest.mark.parametrize(
    ("text", "reason"),
    [
        ("a = ", "invalid value (at end of document)"),
        ("a =\u00a01", "invalid value (at line 1, column 4): found no-break space"),
        ("a = “x”", "invalid value (at line 1, column 5): found left double quotation mark"),
        ("a = 1\n; b = 2", "invalid statement (at line 2, column 1): found ';'"),
        ("a = 1\n\ufeffb = 2", "invalid statement (at line 2, column 1): found zero width no-break space"),
        ("a = secret", "invalid value (at line 1, column 5)"),
        ("a = " + "[" * 100_000 + "]" * 100_000, "nested too deeply"),
        ("a = " + "{a=" * 5_000 + "1" + "}" * 5_000, "nested too deeply"),
        (".".join(["a"] * 200_000) + " = 1", "nested too deeply"),
        ("a = {" + " . ".join(["'a b'"] * 65) + " = 1}", "nested too deeply"),
        ("a = " + "9" * 5_000, "a number has too many digits"),
    ],
)
def test_invalid_toml_is_reported_in_one_line(text, reason):
    assert error_of(parse_toml, text, "x.toml") == f"x.toml is not valid TOML: {reason}"


TEXT = "# Größe\na = 'ü'\n[b]\nc = 1\n"
SAVED = {
    "UTF-8 with a mark": TEXT.encode("utf-8-sig"),
    "line ends of Windows": TEXT.replace("\n", "\r\n").encode(),
    "line ends of an old Mac": TEXT.replace("\n", "\r").encode(),
    "all at once": TEXT.replace("\n", "\r\n").encode("utf-8-sig"),
}


@pytest.mark.parametrize("saved", SAVED.values(), ids=SAVED)
def test_a_text_is_the_same_however_an_editor_saves_it(tmp_path, saved):
    path = tmp_path / "x.toml"
    path.write_bytes(saved)
    assert read_text(path, "file") == TEXT


@pytest.mark.parametrize(
    ("content", "problem"),
    [
        ("a = 1\nb = 'é'".encode("cp1252"), "byte 0xe9 in line 2"),
        (b"\xef\xbb\xbfa\n\xe9 ", "byte 0xe9 in line 2"),
        (b"\xff\xfe" + TEXT.encode("utf-16-le"), "byte 0xff in line 1"),
        ("a = 1".encode("utf-16-le"), "it has null bytes"),
    ],
)
def test_other_encoding_is_reported_with_a_remedy(tmp_path, content, problem):
    path = tmp_path / "x.toml"
    path.write_bytes(content)
    reason = f"it is not UTF-8 text: {problem} (save it as UTF-8)"
    assert error_of(read_text, path, "file") == f"cannot read file {path}: {reason}"


@given(st.binary())
def test_any_bytes_are_read_or_rejected_with_a_remedy(tmp_path_factory, content):
    path = tmp_path_factory.getbasetemp() / "any-bytes"
    path.write_bytes(content)
    try:
        read_text(path, "file")
    except ConfigError as error:
        assert "save it as UTF-8" in str(error)  # noqa: PT017 - either outcome is right


def test_reading_a_directory_leaks_no_file_descriptor(tmp_path):
    directory = tmp_path.resolve() / "certificates"
    directory.mkdir()
    error_of(read_bounded, directory, "certificate")
    assert not is_being_written(directory)
    with pytest.raises(SwapError):
        Directory(tmp_path, print).read(directory.name, 1)
    assert directory not in [each.resolve() for each in Path("/proc/self/fd").iterdir()]
