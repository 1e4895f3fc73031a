"""Generated certificates pass the strict checks that are the default from Python 3.13."""

import ssl

import pytest
import trio
from trio.testing import memory_stream_pair

from deploy.local.access.certificates import make_certificates
from deploy.local.access.tls_files import tls_directory
from tests.support.certificates import Authority


async def shake_hands(files, name):
    streams = []
    for stream, serves in zip(memory_stream_pair(), (False, True), strict=True):
        tls = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER if serves else ssl.PROTOCOL_TLS_CLIENT)
        tls.load_verify_locations(files / "ca.crt")
        tls.load_cert_chain(files / "node.crt", files / "node.key")
        tls.verify_mode, tls.verify_flags = ssl.CERT_REQUIRED, ssl.VERIFY_X509_STRICT
        streams.append(
            trio.SSLStream(stream, tls, server_side=serves, server_hostname=None if serves else name)
        )
    async with trio.open_nursery() as nursery:
        for each in streams:
            nursery.start_soon(each.do_handshake)
    return [each.getpeercert() for each in streams]


async def test_strict_peers_accept_a_first_and_a_renewed_certificate(tmp_path):
    for name in ("127.0.0.1", "cache-0.cache.default.svc"):
        make_certificates(tmp_path, ["*.cache.default.svc"])
        assert all(await shake_hands(tls_directory(tmp_path), name))


async def test_the_tests_own_certificates_are_strict_unless_asked(tmp_path):
    Authority(tmp_path, "ca").vouch("node")
    assert all(await shake_hands(tmp_path, "localhost"))
    Authority(tmp_path, "ca", strict=False).vouch("node")
    with pytest.RaisesGroup(trio.BrokenResourceError) as caught:
        await shake_hands(tmp_path, "localhost")
    assert "Authority Key Identifier" in str(caught.value.exceptions[0].__cause__)
