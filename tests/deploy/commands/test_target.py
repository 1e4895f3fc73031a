"""Every command chooses its cluster by one rule, and names it before a change."""

import socket
from pathlib import Path

import pytest

from client import login
from client.topology import Address
from deploy.commands import target
from deploy.commands.main import main
from deploy.commands.table import CHANGING, COMMANDS, TALKING
from deploy.local import member_to_ask
from deploy.local.access import own_login
from deploy.local.record import ClusterRecord, write_record
from tests.deploy.commands.command_lines import NAMES, PARSER, WITHOUT_TARGET, words_of

HERE = Path(".cluster")


class Reached(BaseException):
    """Ends a command at the point that a test waits for."""


def reach(*arguments, **_):
    raise Reached(*arguments)


def refuse(*_):
    raise ConnectionRefusedError


def make_stopped(directory):
    directory.mkdir()
    write_record(directory, ClusterRecord(1, 0, 7000, 6379, formed=True))


@pytest.fixture(autouse=True)
def _alone(tmp_path, monkeypatch):
    """An empty working directory, no login, and no way to a server."""
    monkeypatch.chdir(tmp_path)
    monkeypatch.setattr(socket.socket, "connect", reach)
    monkeypatch.setattr(login, "_present", login.Login())
    monkeypatch.setattr(own_login, "_keeps_login", False)
    monkeypatch.setattr("deploy.commands.main.build_parser", lambda _: PARSER)


def test_a_new_command_has_a_target_unless_it_is_listed_here():
    assert COMMANDS.keys() - TALKING == WITHOUT_TARGET


@pytest.mark.parametrize("name", NAMES)
def test_an_address_comes_first_then_dir_then_the_working_directory(name):
    def chosen(more=""):
        return target.target_of(PARSER.parse_args(words_of(name, more))).directory

    assert chosen() == (HERE if name in ("down", "restart", "scale", "enable-cluster") else None)

    make_stopped(HERE)
    assert (chosen(), chosen("--dir other")) == (HERE, Path("other"))
    for address in ("-p 7000", "-h localhost", "-u redis://localhost", "-p 7100 --dir other"):
        assert chosen(address) is None


@pytest.fixture(params=["stopped", "damaged", "without record"])
def state(request):
    """The working directory has a cluster that cannot be used."""
    make_stopped(HERE)
    (HERE / "node-7000").mkdir()
    (HERE / "password").write_text("stored")
    if request.param == "damaged":
        (HERE / "cluster.json").write_text("{")
    elif request.param == "without record":
        (HERE / "cluster.json").unlink()
    return request.param


@pytest.mark.usefixtures("state")
@pytest.mark.parametrize("name", sorted(set(NAMES) - CHANGING))
def test_a_look_goes_on_to_the_default_address_without_the_stored_password(name, capsys):
    assert target.any_member(PARSER.parse_args(words_of(name))) == Address("127.0.0.1", 7000)

    said = capsys.readouterr()
    assert (said.out, "Asking 127.0.0.1:7000" in said.err) == ("", True)
    assert login.present_login() == login.Login()


@pytest.mark.parametrize("name", NAMES)
def test_no_change_and_no_dir_tries_the_ports_of_a_cluster_that_does_not_run(name, state, capsys):
    status = main(words_of(name, "--yes" if name in CHANGING else "--dir .cluster"))

    assert status == 1 or (name, state) in (("down", "stopped"), ("enable-cluster", "stopped"))
    assert str(HERE.absolute()) in capsys.readouterr().err


@pytest.mark.parametrize("name", sorted(CHANGING - WITHOUT_TARGET))
def test_a_change_names_its_target_before_it_connects(name, monkeypatch):
    make_stopped(HERE)
    monkeypatch.setattr(member_to_ask, "running_member", lambda _: Address("127.0.0.1", 7100))
    monkeypatch.setattr(target, "_announce", reach)

    with pytest.raises(Reached) as reached:
        main(words_of(name))

    assert reached.value.args[0] == HERE


def test_a_refused_start_leaves_the_default_address(capsys):
    HERE.mkdir()
    (HERE / "cluster.lock").touch()

    assert target.any_member(PARSER.parse_args(words_of("backup"))) == Address("127.0.0.1", 7000)
    assert capsys.readouterr() == ("", "target: the cluster at 127.0.0.1:7000\n")


@pytest.mark.parametrize(
    ("exported", "more", "used"),
    [("", "", "stored"), ("mine", "", "mine"), ("mine", "--dir .cluster", "stored")],
)
def test_only_dir_overrides_the_password_of_the_environment(exported, more, used, monkeypatch):
    make_stopped(HERE)
    (HERE / "password").write_text("stored")
    monkeypatch.setattr(member_to_ask, "running_member", lambda _: Address("127.0.0.1", 7100))
    login.log_in_as(login.Login(password=exported))

    target.any_member(PARSER.parse_args(words_of("status", more)))

    assert login.present_login().password == used


def test_a_backup_is_verified_beside_a_stopped_cluster(monkeypatch):
    monkeypatch.setattr(socket.socket, "connect", refuse)
    make_stopped(HERE)
    Path("a.rdb").write_bytes(b"REDIS0009\xff" + bytes(8))

    assert main(["restore", "--verify", "a.rdb"]) == 0


def test_a_source_is_checked_beside_a_stopped_cluster(monkeypatch):
    async def check(_self, cluster):
        return int(cluster is not None)

    make_stopped(HERE)
    monkeypatch.setattr(socket.socket, "connect", refuse)
    monkeypatch.setattr("deploy.operations.following.FollowAction._check", check)

    assert main(["follow", "--check", "redis://127.0.0.1:1"]) == 0
