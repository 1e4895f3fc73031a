"""An expired certificate is refused, and one that expires soon is reported everywhere."""

from pathlib import Path
from urllib.request import urlopen

import pytest
import redis
import trio

from client.inspection.cluster_view import build_rows
from client.inspection.node_view import observe_all
from client.ports import free_ports
from client.topology import Address
from console.advice import advise
from node.config.config import Config, SetError, StartError
from node.network.certificate_expiry import CERTIFICATE_FIELDS, DAY_S, CertificateExpiry
from tests.cluster.local import grapevine
from tests.support.certificates import Authority
from tests.support.oracle import NodeServer


@pytest.mark.parametrize("parameter", CERTIFICATE_FIELDS)
@pytest.mark.parametrize("switch", ["tls-port=1", "memcached-tls-port=1", "tls-replication=yes"])
def test_each_file_is_checked_at_the_start_and_at_config_set(
    tmp_path: Path, caplog, parameter, switch
) -> None:
    authority = Authority(tmp_path, "ca")
    expired, soon, later = (authority.vouch(f"days{days}", days=days)[0] for days in (-1, 29, 31))
    with pytest.raises(StartError, match=rf"{parameter}\) expired on"):
        CertificateExpiry(Config.load(None, [switch, f"{parameter}={expired}"]))
    config = Config.load(None, [switch, f"{parameter}={later}"])
    expiry = CertificateExpiry(config)
    with pytest.raises(SetError, match="expired on"):
        config.set_many([(parameter, expired)])
    assert dict(expiry.info_fields())[CERTIFICATE_FIELDS[parameter]] // DAY_S in (30, 31)
    assert not caplog.messages
    config.set_many([(parameter, soon)])
    assert f"{soon} ({parameter}) expires on" in caplog.text


def test_a_retired_ca_in_a_bundle_does_no_harm(tmp_path: Path) -> None:
    authority = Authority(tmp_path, "ca")
    bundle = tmp_path / "bundle.crt"
    bundle.write_text("".join(Path(authority.vouch("ca2", days=days)[0]).read_text() for days in (-1, 99)))
    expiry = CertificateExpiry(Config.load(None, ["tls-port=1", f"tls-ca-cert-file={bundle}"]))
    assert dict(expiry.info_fields())["tls_ca_cert_expires_in_seconds"] > 98 * DAY_S


@pytest.mark.slow
def test_a_node_reports_the_time_left(tmp_path: Path) -> None:
    authority = Authority(tmp_path, "ca")
    secure, pages = free_ports(2)

    def use(days: int) -> None:
        certificate, key = authority.vouch("node", days=days)
        files = ("tls-cert-file", certificate, "tls-key-file", key)
        client.config_set(*files, "tls-auth-clients", "no", "tls-port", secure)

    with NodeServer("--set", f"http-port={pages}") as node, redis.Redis(port=node.port) as client:
        use(days=2)
        with pytest.raises(redis.ResponseError, match="expired on"):
            use(days=-1)
        assert DAY_S < client.info("server")["tls_server_cert_expires_in_seconds"] <= 2 * DAY_S
        assert "--cacert" in grapevine("status", "--tls", "--port", str(secure)).stderr
        members = trio.run(observe_all, [Address("127.0.0.1", node.port)])
        (advice,) = advise(members, build_rows(members))
        assert "certificate of tls-cert-file expires in" in advice.what
        with urlopen(f"http://127.0.0.1:{pages}/metrics", timeout=30) as page:
            assert b"\nredis_tls_server_cert_expires_in_seconds 1" in page.read()
