"""Without a CA of its own, a connection trusts those of the system, whoever has built this Python."""

import pytest

from client import tls
from tests.support.certificates import Authority


@pytest.mark.parametrize("is_overridden", [False, True])
def test_the_systems_bundle_counts_unless_the_environment_names_another(tmp_path, monkeypatch, is_overridden):
    monkeypatch.setattr(
        tls, "SYSTEM_BUNDLES", (str(tmp_path / "missing"), Authority(tmp_path, "company").file)
    )
    monkeypatch.delenv("SSL_CERT_DIR", raising=False)
    monkeypatch.delenv("SSL_CERT_FILE", raising=False)
    if is_overridden:
        monkeypatch.setenv("SSL_CERT_FILE", Authority(tmp_path, "other").file)

    subjects = [each["subject"] for each in tls.trusting().get_ca_certs()]
    assert ("'company'" in str(subjects)) != is_overridden


def test_an_empty_bundle_adds_nothing_and_a_damaged_one_is_named(tmp_path, monkeypatch):
    bundle = tmp_path / "bundle.crt"
    monkeypatch.delenv("SSL_CERT_DIR", raising=False)
    monkeypatch.delenv("SSL_CERT_FILE", raising=False)
    monkeypatch.setattr(tls, "SYSTEM_BUNDLES", ())
    own = tls.trusting().get_ca_certs()
    monkeypatch.setattr(tls, "SYSTEM_BUNDLES", (str(bundle),))

    bundle.touch()
    assert tls.trusting().get_ca_certs() == own

    bundle.write_text("no certificate")
    with pytest.raises(ValueError, match=r"bundle\.crt"):
        tls.trusting()
