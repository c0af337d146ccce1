"""A release's certificate copies, their index, its crt-list and its ACME files still open."""

import json
import shutil
import time
from base64 import b64decode
from pathlib import Path

import msgspec
import pytest
from cryptography import x509

from lb.certificates.automatic.settings import AcmeSettings
from lb.certificates.automatic.storage import Storage
from lb.certificates.ordering import SETTINGS_DIGEST_NAME, _note_settings
from lb.certificates.store import CertificateStore
from lb.haproxy.files.config_file import ConfigFile
from lb.haproxy.process.validate import Validator
from lb.haproxy.sync.certificate_files import DIGEST_NAME, Loaded
from lb.state_files.state_file import StateFile
from tests.compat.comparison import differences
from tests.integration.lb.certificates.harness import started
from tests.support.releases import LAST_RELEASE

FILES = Path(__file__).with_name("files")
AUTHORITY = "https://10.0.0.200:14000/dir"
ISSUED, PENDING = "www.example.com", "new.example.com"


@pytest.mark.parametrize("has_source", [True, False])
def test_copy_in_the_first_format_stays_in_use_and_is_reported(tmp_path, monkeypatch, has_source):
    directory, source = shutil.copytree(FILES / "lb-2a400aa", tmp_path / "lb"), tmp_path / "source"
    original = FILES / "certificate-2a400aa.pem"
    leaf = x509.load_pem_x509_certificate(original.read_bytes())
    monkeypatch.setattr(time, "time", leaf.not_valid_before_utc.timestamp)
    (copy,) = (directory / ".lb.certificates").glob("*.pem")
    if has_source:
        source.mkdir()
        shutil.copy(original, source)

    files = started(directory, source=source)
    (certificate,) = files.published.found.certificates
    assert certificate.path == copy
    assert has_source or certificate.source == "/srv/certificates/shop.pem"
    (served,) = files.served_by((directory / "haproxy.cfg").read_bytes()).certificates
    assert (served.names, served.not_after) == (certificate.names, leaf.not_valid_after_utc.timestamp())


@pytest.mark.parametrize("version", ["db27e75", LAST_RELEASE])
def test_every_indexed_copy_is_served_after_a_restart(tmp_path, version):
    directory = shutil.copytree(FILES / f"lb-{version}", tmp_path / "lb")
    index = json.loads((directory / ".lb.certificates/.index").read_bytes())
    found = [(each.source, each.path.name) for each in CertificateStore(directory).indexed]
    assert found == [(b64decode(source).decode(), name) for source, name in index]


@pytest.mark.parametrize("version", ["2a400aa", "f3d4ed0", LAST_RELEASE])
def test_digest_of_the_loaded_certificates_is_read_whole(tmp_path, version):
    directory = shutil.copytree(FILES / f"lb-{version}", tmp_path / "lb")
    files = ConfigFile(directory / "haproxy.cfg", Validator()).files
    loaded = json.loads(msgspec.json.encode(StateFile(files, DIGEST_NAME, Loaded).load()))
    assert loaded == {"coming": ""} | json.loads((directory / DIGEST_NAME).read_bytes())


@pytest.mark.parametrize("version", ["5813b07", LAST_RELEASE])
@pytest.mark.parametrize(("email", "has_changed"), [("ops@example.com", False), ("new@example.com", True)])
def test_stored_acme_settings_tell_whether_the_settings_have_changed(tmp_path, version, email, has_changed):
    path = Path(shutil.copy(FILES / f"lb-{version}" / SETTINGS_DIGEST_NAME, tmp_path))
    assert _note_settings(path, AcmeSettings(email, AUTHORITY, "/srv/w/ca.pem")) is has_changed


@pytest.fixture(params=[f"lb-{commit}" for commit in ("a4489ae", "e339ba1", LAST_RELEASE)])
def storage(request, tmp_path):
    """Provide a copy of a release's ACME files."""
    return Storage(shutil.copytree(FILES / request.param, tmp_path / request.param), AUTHORITY)


def stored(storage, name):
    """Return the content of one of the files that `storage` was copied from, as plain values."""
    (path,) = (FILES / storage.parent.name / ".lb.acme").rglob(f"{name}.json")
    return json.loads(path.read_bytes())["content"]


@pytest.mark.parametrize("eab_kid", ["", "kid-1"])
def test_acme_account_keeps_its_key_until_the_binding_changes(storage, eab_kid):
    binding = stored(storage, "account").get("eab_kid", eab_kid)  # the first format does not name it
    assert storage.account_key(binding) == stored(storage, "account")["key"]
    assert storage.account_key("kid-2") != stored(storage, "account")["key"]


@pytest.mark.parametrize(("host", "part"), [(ISSUED, "certificate"), (PENDING, "order")])
def test_acme_record_is_read_whole(storage, host, part):
    record = json.loads(msgspec.json.encode(storage.load(storage.path_of(host))))
    assert record[part]
    assert dict(differences(stored(storage, host), record, host)) == {}


def test_issued_certificate_is_offered_with_its_key(storage):
    (offered,) = storage.certificate_files([ISSUED, PENDING]).values()
    certificate = stored(storage, ISSUED)["certificate"]
    assert certificate["chain"].encode() in offered
    assert certificate["key"].encode() in offered
