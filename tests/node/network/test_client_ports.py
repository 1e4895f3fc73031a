"""Parameters with which no client could connect. The certificates have elliptic-curve keys."""

import errno
from dataclasses import replace
from unittest.mock import Mock

import pytest

from gossip.settings_register import NO_SETTINGS
from node.cluster.applied_settings import AppliedSettings
from node.config.config import Config, SetError, StartError
from node.network.client_ports import ClientPorts
from node.network.listeners import listening, member_bind
from tests.support.certificates import Authority
from tests.support.views import topology_of

FOR_RSA = {"tls-protocols": "TLSv1.2", "tls-ciphers": "aRSA"}
RARE = {"tls-ciphersuites": "TLS_AES_128_CCM_SHA256"}


def member(directory, *more):
    certificate, key = Authority(directory, "ca").vouch("server")
    files = [f"tls-cert-file={certificate}", f"tls-key-file={key}"]
    config = Config.load(None, ["cluster-enabled=yes", "tls-port=1", "tls-auth-clients=no", *files, *more])
    ClientPorts(config, None)  # unbound ports need no pump
    return config


@pytest.mark.parametrize(
    ("port", "values", "works"),
    [
        (0, FOR_RSA, False),
        (2, FOR_RSA, False),
        (0, RARE, False),
        (2, RARE, True),
        (0, {"tls-protocols": "TLSv1.1"}, False),
        (0, {"tls-ciphers": "aRSA"}, True),
        (0, FOR_RSA | {"tls-ciphers": "aECDSA"}, True),
    ],
)
def test_a_starting_member_takes_only_settings_that_allow_a_handshake(tmp_path, caplog, port, values, works):
    applied = AppliedSettings(config := member(tmp_path, f"port={port}"))
    applied.follow(replace(topology_of({}, (), free="abc"), settings=NO_SETTINGS.changed(values)))
    assert {name: config.text(name) for name in values} == (values if works else dict.fromkeys(values, ""))
    assert ("cannot apply" in caplog.text) != works


def test_a_useless_configuration_starts_with_a_warning_but_no_reset_returns_to_it(tmp_path, caplog):
    config = member(tmp_path, *map("=".join, FOR_RSA.items()))
    assert "trial handshake" in caplog.text
    config.hold({"tls-ciphers": config.from_cluster("tls-ciphers", "aECDSA")})
    with pytest.raises(SetError, match="no shared cipher"):
        config.hold({"tls-ciphers": config.from_cluster("tls-ciphers", None)})


def test_an_address_family_that_the_kernel_lacks_is_reported(monkeypatch):
    config = Config.load(None, ["bind=::1"])
    monkeypatch.setattr("socket.socket", Mock(side_effect=OSError(errno.EAFNOSUPPORT, "no such family")))
    with pytest.raises(StartError, match=r"cannot listen on ::1.*no such family"), listening(config):
        pass


@pytest.mark.parametrize(
    ("bind", "chosen", "used"),
    [
        ("10.0.0.1", "", "10.0.0.1"),
        ("127.0.0.1", "10.0.0.1", "127.0.0.1"),
        ("127.0.0.1 10.0.0.1", "0.0.0.0", "127.0.0.1 10.0.0.1"),
        ("* -::*", "0.0.0.0", "0.0.0.0"),
        ("*", "10.0.0.1 fd00::1", "10.0.0.1"),
        ("* -::*", "127.0.0.1 fd00::1", "127.0.0.1 fd00::1"),
    ],
)
def test_member_bind_only_narrows_bind(bind: str, chosen: str, used: str) -> None:
    assert member_bind(Config.load(None, [f"bind={bind}", f"member-bind={chosen}"])) == used
