"""The certificate copies, their index and the crt-list of a release still open."""

import shutil
import time
from pathlib import Path

import pytest
from cryptography import x509

from lb.haproxy.render.https import HttpsSettings
from lb.site.https_files import HttpsFiles

FILES = Path(__file__).with_name("files")


@pytest.mark.parametrize("has_source", [True, False])
def test_copy_of_2a400aa_stays_in_use_and_is_reported(tmp_path, monkeypatch, has_source):
    directory, source = shutil.copytree(FILES / "lb-2a400aa", tmp_path / "lb"), tmp_path / "source"
    original = FILES / "certificate-2a400aa.pem"
    leaf = x509.load_pem_x509_certificate(original.read_bytes())
    monkeypatch.setattr(time, "time", leaf.not_valid_before_utc.timestamp)
    (copy,) = (directory / ".lb.certificates").glob("*.pem")
    if has_source:
        source.mkdir()
        shutil.copy(original, source)

    files = HttpsFiles(HttpsSettings(certificates=str(source)), directory)
    (certificate,) = files.certificates.certificates
    assert certificate.path == copy
    assert has_source or certificate.source == "/srv/certificates/shop.pem"
    (served,) = files.served_by((directory / "haproxy.cfg").read_bytes()).certificates
    assert (served.names, served.not_after) == (certificate.names, leaf.not_valid_after_utc.timestamp())
