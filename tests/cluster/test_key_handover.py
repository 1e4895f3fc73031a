"""Members that are started by hand make a key for their bus, and hand it to those who know the password."""

from contextlib import ExitStack

import pytest
import redis

from chaos.launching import ServerProcess, answers
from client.ports import free_port
from tests.cluster.local import grapevine, process
from tests.cluster.two_versions import ENVIRONMENT, NEW, OLD, needs_release
from tests.support.certificates import Authority
from tests.support.waiting import wait_until

pytestmark = pytest.mark.slow

PASSWORD = ("requirepass=secret", "masterauth=secret")
OWN_LOGIN = ("requirepass=secret", "masteruser=grapevine-member", "masterauth=members")


class Member:
    def __init__(self, stack, directory, settings, kind, version, port):
        self.directory, self.port = directory, port
        words = [*kind.split(), f"--port={port}", f"--dir={directory}"]
        argv = version.argv(*words, *(f"--set={each}" for each in settings))
        self.process = stack.enter_context(
            ServerProcess(kind, argv, directory.with_suffix(".log"), env=ENVIRONMENT)
        )
        self.process.wait_ready(lambda: answers(port) or answers(port, welcome=b"-NOAUTH"))

        has_password = any("secret" in each for each in settings)
        self.client = redis.Redis(port=port, password="secret" if has_password else None, retry=None)
        stack.callback(self.client.close)

    @property
    def join(self):
        return f"join=127.0.0.1:{self.port}"

    def meet(self, other):
        self.client.execute_command("CLUSTER", "MEET", "127.0.0.1", other.port)

    def take_slots(self, last=16383):
        self.client.execute_command("CLUSTER", "ADDSLOTSRANGE", 0, last)

    def count_known(self):
        return int(self.client.execute_command("CLUSTER INFO")["cluster_known_nodes"])

    def is_sealed(self):
        return not self.client.info("cluster")["grapevine_gossip_accepts_plain"]

    def key(self):
        return (self.directory / "sealed.keys").read_text()


@pytest.fixture
def start(tmp_path):
    def one(*settings, kind="node --cluster", version=NEW, port=0):
        port = port or free_port()
        return Member(stack, tmp_path / str(port), settings, kind, version, port)

    with ExitStack() as stack:
        yield one


def wait_together(*members):
    wait_until(lambda: {each.count_known() for each in members} == {len(members)}, "one cluster")


@pytest.mark.parametrize(
    "login",
    [(), *(pytest.param(each, marks=pytest.mark.long) for each in (PASSWORD, PASSWORD[:1], OWN_LOGIN))],
    ids=["open", "password", "requirepass", "own login"],
)
def test_every_way_to_join_hands_the_key_over(start, login):
    first = start(*login)
    first.take_slots()
    key = first.key()

    joining, asking, asked = start(*login, first.join), start(*login), start(*login)
    assert asking.key() != key
    asking.meet(first)
    first.meet(asked)

    members = [first, joining, asking, asked]
    wait_together(*members)
    assert {(each.is_sealed(), each.key()) for each in members} == {(True, key)}
    assert (first.directory / "sealed.keys").stat().st_mode & 0o077 == 0
    assert "different gossip keys" not in "".join(each.process.log.read_text() for each in members)


@pytest.mark.long
def test_members_that_start_together_agree_on_one_key_and_keep_it(start):
    ports = [free_port() for _ in range(3)]
    seeds = "join=" + ",".join(f"127.0.0.1:{each}" for each in ports)
    members = [start(*PASSWORD, seeds, port=each) for each in ports]
    wait_together(*members)
    members[0].take_slots()

    router = start(*PASSWORD, seeds, kind="router")
    members[1].process.kill_and_wait()
    members[1] = start(*PASSWORD, seeds, port=ports[1])

    wait_until(lambda: grapevine("status", "-u", f"redis://:secret@127.0.0.1:{router.port}").returncode == 0)
    assert len({each.key() for each in (*members, router)}) == 1


@pytest.mark.long
@pytest.mark.parametrize(
    "command",
    ["CONFIG SET requirepass secret", "CONFIG SET masterauth secret", "ACL SETUSER default off"],
)
def test_a_password_that_is_set_later_guards_the_bus(start, command):
    first = start()
    first.client.execute_command(*command.split())

    for stranger in (start(), start("masterauth=guess", "requirepass=secret")):
        with pytest.raises(redis.ResponseError, match="same password"):
            stranger.meet(first)
        assert (stranger.count_known(), stranger.key() == first.key()) == (1, False)


@pytest.mark.long
def test_a_key_file_of_the_owner_is_never_handed_over(start, tmp_path):
    file = tmp_path / "gossip.keys"
    file.write_text("ab" * 32)
    first, second = start(f"gossip-key-file={file}"), start()

    for asker, answerer in ((first, second), (second, first)):
        with pytest.raises(redis.ResponseError, match="gossip key"):
            asker.meet(answerer)


@pytest.mark.long
def test_a_key_file_that_would_part_a_member_from_the_others_is_refused(start, tmp_path):
    first = start()
    wait_together(first, start(first.join))
    file = tmp_path / "gossip.keys"

    file.write_text(f"none\n{'ab' * 32}")
    with pytest.raises(redis.ResponseError, match="the present key"):
        first.client.config_set("gossip-key-file", str(file))

    file.write_text(f"{first.key()}{'ab' * 32}")
    assert first.client.config_set("gossip-key-file", str(file))


@pytest.mark.long
def test_a_member_that_only_certificates_guard_hands_its_key_to_nobody(start, tmp_path):
    port, authority = free_port(), Authority(tmp_path, "ca")
    certificate, key = authority.vouch("member")
    files = [f"tls-cert-file={certificate}", f"tls-key-file={key}", f"tls-ca-cert-file={authority.file}"]
    words = [f"--set={each}" for each in (*files, f"tls-port={port}", "port=0")]
    log = tmp_path / "guarded.log"

    with process("node", "--cluster", f"--dir={tmp_path / 'guarded'}", *words, log=log):
        wait_until(lambda: "ready" in log.read_text())
        with pytest.raises(redis.ResponseError, match="gossip key"):
            start().client.execute_command("CLUSTER", "MEET", "127.0.0.1", port)


@pytest.mark.long
def test_a_member_with_a_named_user_keeps_its_address_whatever_its_login_becomes(start):
    member = start(
        "requirepass=secret", "user=copier on >word ~* &* +@all", "masteruser=copier", "masterauth=word"
    )
    member.client.config_set("masteruser", "", "masterauth", "secret")
    with pytest.raises(redis.ResponseError, match="members' password"):
        member.client.config_set("cluster-announce-port", 1)


@pytest.mark.long
def test_no_client_leads_a_member_with_its_own_login_into_an_open_cluster(start):
    member = start(*OWN_LOGIN)
    for open_one in (start(), start("gossip-key-file=")):
        with pytest.raises(redis.ResponseError, match="same password"):
            member.meet(open_one)

    member.client.config_set("masteruser", "", "masterauth", "secret")
    with pytest.raises(redis.ResponseError, match="same password"):
        start(*PASSWORD).meet(member)


@pytest.mark.long
@needs_release
@pytest.mark.parametrize("login", [(), PASSWORD], ids=["open", "password"])
def test_both_releases_hand_the_key_to_each_other(start, login):
    old = start(*login, version=OLD)
    old.take_slots()
    new = start(*login, old.join)
    wait_together(old, new)

    members = [old, new, start(*login, new.join, version=OLD)]
    wait_together(*members)
    assert {(each.is_sealed(), each.key()) for each in members} == {(True, old.key())}


@pytest.mark.long
@needs_release
@pytest.mark.parametrize("login", [(), PASSWORD], ids=["open", "password"])
def test_new_members_join_a_cluster_without_a_key_until_it_is_sealed(start, login, monkeypatch):
    old = start(*login, "gossip-key-file=", version=OLD)  # like one from before 0.13
    old.take_slots()
    joining, asking = start(*login, old.join), start(*login)
    asking.meet(old)
    wait_together(old, joining, asking)

    old.process.stop()
    upgraded, asked = start(*login, port=old.port), start(*login)
    upgraded.meet(asked)
    members = [upgraded, joining, asking, asked]
    wait_together(*members)
    assert not any(each.is_sealed() for each in members)

    monkeypatch.chdir(old.directory.parent)
    NEW.run("seal", "-u", f"redis://{':secret@' * bool(login)}127.0.0.1:{old.port}")
    members.append(start(*login, old.join))
    wait_together(*members)
    assert {(each.is_sealed(), each.key()) for each in members} == {(True, upgraded.key())}
