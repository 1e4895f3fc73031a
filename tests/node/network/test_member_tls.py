"""TLS between members: when it is used, which certificate a member shows, and whom it trusts."""

from __future__ import annotations

import os
import ssl
from contextlib import suppress

import pytest
import trio

from client.ports import free_port
from client.tls import present_tls
from node.config.config import Config, SetError, StartError
from node.engine.sockets.tls import TlsStream
from node.network.member_tls import MemberTls, present_context, shake_hands, watch_tls_files
from tests.node.cluster.parts import members
from tests.support.certificates import Authority

MEMBER, TLS_ONLY = "cluster-enabled=yes", "port=0 tls-port=1"


@pytest.fixture
def ca(tmp_path):
    yield Authority(tmp_path, "ca")
    MemberTls(Config())  # the contexts belong to the whole process


def configured(ca, settings, *more):
    certificate, key = ca.vouch("server")
    files = [f"tls-cert-file={certificate}", f"tls-key-file={key}", f"tls-ca-cert-file={ca.file}"]
    return Config.load(None, [*files, "gossip-key-file=keys", *settings.split(), *more])


async def name_shown(context, ca, peers_ca=None):
    """The name that a peer sees in our certificate; None if the handshake fails."""
    server = ssl.create_default_context(ssl.Purpose.CLIENT_AUTH, cafile=ca.file)
    server.verify_mode, server.verify_flags = ssl.CERT_REQUIRED, ssl.VERIFY_DEFAULT
    server.load_cert_chain(*(peers_ca or ca).vouch("peer"))
    ours, theirs = trio.socket.socketpair()
    peer = trio.SSLStream(trio.SocketStream(theirs), server, server_side=True)

    async def connect():
        try:
            if isinstance(context, ssl.SSLContext):
                await trio.SSLStream(trio.SocketStream(ours), context, server_hostname="any").do_handshake()
            else:
                await shake_hands(TlsStream(context, ours.fileno()), ours)
        except OSError, trio.BrokenResourceError:
            ours.close()

    with ours, theirs, trio.fail_after(20):
        async with trio.open_nursery() as nursery:
            nursery.start_soon(connect)
            with suppress(trio.BrokenResourceError):
                await peer.do_handshake()
                return peer.getpeercert()["subject"][0][0][1]
    return None


@pytest.mark.parametrize(
    ("settings", "replication", "requests"),
    [
        (f"{MEMBER} tls-port=1 gossip-key-file=", False, False),
        (f"{MEMBER} port=0 tls-ca-cert-file=", False, False),
        (f"{MEMBER} {TLS_ONLY}", True, True),
        (f"replication-group=yes {TLS_ONLY}", True, True),
        (f"{MEMBER} tls-cluster=yes", False, True),
        ("tls-replication=yes", True, False),
        ("tls-cluster=yes gossip-key-file=", False, False),
        ("tls-cert-file=unused", False, False),
        (TLS_ONLY, False, True),
    ],
)
def test_tls_is_used_where_it_is_asked_for_or_the_only_way(ca, settings, replication, requests):
    contexts = MemberTls(configured(ca, settings)).replication, present_context(), present_tls()
    assert [each is not None for each in contexts] == [replication, requests, requests]


@pytest.mark.parametrize(
    ("settings", "missing"),
    [
        (f"{MEMBER} tls-cluster=yes", "gossip-key-file"),
        (f"{MEMBER} tls-cluster=yes", "tls-ca-cert-file"),
        ("tls-replication=yes", "tls-ca-cert-file"),
    ],
)
def test_tls_that_would_protect_nothing_is_refused_at_the_start_and_later(ca, settings, missing):
    with pytest.raises(StartError, match=missing):
        MemberTls(configured(ca, settings, f"{missing}="))
    MemberTls(config := configured(ca, settings))
    with pytest.raises(SetError, match=missing):
        config.set_many([(missing, "")])


async def test_a_member_shows_its_client_certificate_if_it_has_one(ca):
    tls = MemberTls(config := configured(ca, f"{MEMBER} {TLS_ONLY}"))
    for name in ("server", "client"):
        for context in (tls.replication, present_context(), present_tls()):
            assert await name_shown(context, ca) == name
        config.set_many(
            list(zip(("tls-client-cert-file", "tls-client-key-file"), ca.vouch("client"), strict=True))
        )


@pytest.mark.parametrize("by_directory", [False, True])
async def test_a_member_trusts_no_other_authority(ca, tmp_path, by_directory):
    more = ("tls-ca-cert-file=", f"tls-ca-cert-dir={tmp_path}") if by_directory else ()
    tls = MemberTls(configured(ca, f"{MEMBER} {TLS_ONLY}", *more))
    for context in (tls.replication, present_context(), present_tls()):
        assert await name_shown(context, ca, Authority(tmp_path, "other")) is None


async def test_a_single_node_without_an_authority_can_reach_itself(ca):
    MemberTls(configured(ca, f"{TLS_ONLY} tls-ca-cert-file="))
    assert (await name_shown(present_tls(), ca), present_context()) == ("server", None)


async def test_changed_files_are_loaded_once_and_broken_ones_never(ca, nursery, autojump_clock):
    config = configured(ca, "tls-replication=yes")
    tls, key, loads = MemberTls(config), config.text("tls-key-file"), []
    config.on_change("encryption-key-file", loads.append, now=False)
    config.set_many([("encryption-key-file", ca.file)])
    nursery.start_soon(watch_tls_files, config)
    for change, reloads in (
        (tuple, False),
        (lambda: os.utime(key, (1, 1)), True),
        (tuple, False),
        (lambda: os.unlink(key), False),
    ):
        before = tls.replication
        change()
        await trio.sleep(10.5)
        assert (tls.replication is not before) == reloads
    os.utime(ca.file, (1, 1))
    await trio.sleep(10.5)
    assert len(loads) == 2


async def test_a_reload_is_no_change_for_config_rewrite(tmp_path, nursery, autojump_clock):
    file, certificate, loads = tmp_path / "node.conf", tmp_path / "old.crt", []
    file.write_text(f"tls-cert-file {certificate}\n")
    config = Config.load(file)
    config.on_change("tls-cert-file", loads.append, now=False)
    nursery.start_soon(watch_tls_files, config)
    await trio.sleep(1)
    certificate.touch()
    file.write_text("tls-cert-file next.crt\n")
    await trio.sleep(10.5)
    config.rewrite()
    assert (len(loads), file.read_text()) == (1, "tls-cert-file next.crt\n")


async def test_a_failed_reload_is_repeated_although_the_files_look_the_same(
    tmp_path, nursery, autojump_clock
):
    config, outcomes = Config.load(None, [f"tls-cert-file={tmp_path / 'crt'}"]), ["1", "1", "unreadable"]
    config.on_change("tls-cert-file", lambda _: int(outcomes.pop()), now=False)
    nursery.start_soon(watch_tls_files, config)
    await trio.sleep(1)
    (tmp_path / "crt").touch()
    await trio.sleep(60)
    assert outcomes == ["1"]


async def test_a_name_that_no_file_can_have_does_not_end_the_watch(autojump_clock):
    with trio.move_on_after(30):
        await watch_tls_files(Config.load(None, ["tls-cert-file=a\0b"]))


def test_requests_to_a_primary_obey_the_versions_and_ciphers(ca):
    cipher = "ECDHE-ECDSA-AES128-GCM-SHA256"
    config = configured(ca, f"tls-replication=yes tls-protocols=TLSv1.2 tls-ciphers={cipher}")
    tls = MemberTls(config)
    assert tls.to_primary.maximum_version == ssl.TLSVersion.TLSv1_2
    offered = tls.to_primary.get_ciphers()
    assert [each["name"] for each in offered if each["protocol"] != "TLSv1.3"] == [cipher]
    config.set_many([("tls-protocols", "TLSv1.3")])
    assert tls.to_primary.minimum_version == ssl.TLSVersion.TLSv1_3


@pytest.mark.slow
async def test_a_restart_keeps_the_setting_that_needs_a_key_file_from_config_set(ca, tmp_path):
    certificate, key = ca.vouch("server")
    files = [f"tls-cert-file={certificate}", f"tls-key-file={key}", f"tls-ca-cert-file={ca.file}"]
    keys = tmp_path / "gossip.keys"
    keys.touch(0o600)
    keys.write_text("a" * 64)
    async with members(tmp_path, *files, f"tls-port={free_port()}") as cluster:
        member = await cluster.add()
        assert await member.call("CLUSTER", "ADDSLOTSRANGE", "0", "16383") == b"OK"
        assert await member.call("CONFIG", "SET", "gossip-key-file", str(keys)) == b"OK"
        assert await member.call("GRAPEVINE", "CONFIG", "SET", "tls-cluster", "yes") == []
        assert await member.call("CLUSTER", "SAVECONFIG") == b"OK"
        await member.kill()
        await cluster.start(member)
        assert await member.call("CONFIG", "GET", "tls-cluster") == [b"tls-cluster", b"yes"]
