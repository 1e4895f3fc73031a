"""`grapevine setup` names, keeps and renews certificates. OpenSSL makes the user's, and judges ours."""

import json
import subprocess
from datetime import timedelta
from pathlib import Path

import pytest

from deploy.cli import main
from deploy.local.access import certificates
from deploy.local.access.own_certificate import foreign_notes
from deploy.spec.plan import ClusterPlan

ETC, CA = Path("cluster/containers"), Path("cluster/tls/ca.crt")
CERTIFICATE, KEY = ETC / "node.crt", ETC / "node.key"
NEW_KEY = ("-newkey", "ec", "-pkeyopt", "ec_paramgen_curve:P-256", "-nodes", "-keyout")


@pytest.fixture
def setup(tmp_path, monkeypatch, capsys):
    monkeypatch.chdir(tmp_path)

    def run(*words, status=0):
        assert main(["setup", "--subnet", "10.0.0.0/24", *words]) == status
        return " ".join("".join(capsys.readouterr()).split())

    return run


def openssl(*words):
    return subprocess.run(["openssl", *words], capture_output=True, check=False).returncode == 0


def is_valid(*checks, ca=CA, file=CERTIFICATE):
    return openssl("verify", "-x509_strict", "-CAfile", ca, *checks, file)


def contents():
    return [each.read_bytes() for each in (CERTIFICATE, KEY, ETC / "ca.crt")]


def test_shared_names_stay_until_others_are_given(setup):
    setup("--tls-name", "Cache.Example.", "--tls-name", "10.0.0.100")
    before = contents()
    assert "cannot ask the cluster" in setup("--set", "maxmemory=1gb")
    assert contents() == before
    assert is_valid("-verify_hostname", "cache.example", "-verify_ip", "10.0.0.100")
    for bad in ("cache:6378", "a..b", "cäche", "a=b"):
        assert "TLS name" in setup("--tls-name", bad, status=1)
    setup("--tls-name", "")
    assert is_valid("-verify_ip", "10.0.0.9")
    assert not is_valid("-verify_hostname", "cache.example")
    assert json.loads(Path("cluster/setup.json").read_text())["tls_names"] == []


@pytest.mark.parametrize(("days", "words"), [(100, ["--renew"]), (10, [])])
def test_old_and_renewed_files_verify_each_other(setup, monkeypatch, days, words):
    with monkeypatch.context() as patch:
        patch.setattr(certificates, "VALID", timedelta(days=days))
        setup()
    Path("old.crt").write_bytes(CERTIFICATE.read_bytes())
    Path("old-ca.crt").write_bytes(CA.read_bytes())
    assert "renewed" in setup(*words)
    assert is_valid(ca="old-ca.crt")
    assert is_valid(file="old.crt")
    for file in (CERTIFICATE, ETC / "ca.crt"):
        assert openssl("x509", "-checkend", str(3000 * 86_400), "-in", file)


@pytest.mark.parametrize("subject", ["cache", "Grapevine node"])
@pytest.mark.parametrize("signer", [("-CA", CA, "-CAkey", CA.with_suffix(".key")), ()])
def test_the_users_certificate_stays_and_its_flaws_are_named(setup, subject, signer):
    setup("--nodes", "1")
    names = "IP:10.0.0.9,IP:10.0.0.10,IP:127.0.0.1,DNS:localhost,DNS:*.example"
    facts = ("-days", "5", "-subj", f"/CN={subject}", "-addext", f"subjectAltName={names}")
    assert openssl("req", "-x509", *NEW_KEY, KEY, "-out", CERTIFICATE, *facts, *signer)
    before = contents()[:2]
    output = setup("--renew", "--tls-name", "cache.example,cache.test")
    assert contents()[:2] == before
    assert "expires on" in output
    assert "is not valid for cache.test" in output
    assert ("do not trust" in output) == (not signer)
    CERTIFICATE.unlink()
    assert "kept" not in setup()
    assert is_valid("-verify_hostname", "cache.test")


def test_the_users_authorities_stay(setup):
    setup()
    assert openssl("req", "-x509", *NEW_KEY, "own.key", "-out", "own.crt", "-days", "99", "-subj", "/CN=own")
    own, copy = Path("own.crt").read_bytes(), ETC / "ca.crt"
    copy.write_bytes(CA.read_bytes() + own)
    assert f"kept {copy}" in setup()
    CA.write_bytes(copy.read_bytes())
    assert "kept" not in setup("--renew")
    assert own in copy.read_bytes()

    CA.write_bytes(own)
    Path("own.key").replace(CA.with_suffix(".key"))
    assert "your own CA" in setup("--renew")
    assert CA.read_bytes() == copy.read_bytes() == own
    assert openssl("verify", "-CAfile", CA, CERTIFICATE)


def test_a_certificate_in_another_encoding_stays_with_its_key(setup):
    setup()
    assert openssl("req", "-x509", *NEW_KEY, KEY, "-out", CERTIFICATE, "-outform", "DER", "-subj", "/CN=own")
    before = contents()
    output = setup()
    assert contents() == before
    assert "no certificate in PEM format" in output


def test_the_layout_keeps_the_names_and_its_first_format_opens(setup):
    file = Path("cluster/setup.json")
    setup()
    first = json.loads(file.read_text())
    file.write_text(json.dumps({name: first[name] for name in first.keys() - {"format", "tls_names"}}))
    setup("--tls-name", "cache.example")
    assert json.loads(file.read_text()) == first | {"format": 2, "tls_names": ["cache.example"]}
    setup("--tls-name", "")
    assert json.loads(file.read_text()) == first
    file.write_text(json.dumps(first | {"format": 5}))
    assert "format 5 needs a newer" in setup(status=1)


def test_up_keeps_the_users_certificate_and_names_its_flaws(tmp_path):
    file, key = tmp_path / "tls/node.crt", tmp_path / "tls/node.key"
    file.parent.mkdir()
    assert openssl("req", "-x509", *NEW_KEY, key, "-out", file, "-subj", "/CN=own")
    before = file.read_bytes()
    certificates.certify_cluster(ClusterPlan(1, 0, 7000, 6379, tmp_path))
    assert file.read_bytes() == before
    assert "do not trust" in foreign_notes(file.parent, ())[-1]
