"""Who gets into a drop-in, where `chaos lifecycle --owner` has no Redis to compare with."""

import signal
import socket

import pytest
import redis

from client.login import MEMBER_USER, WAY_BACK_PREFIX
from deploy.local.bus_key import bus_key_file
from deploy.local.record import existing_record
from deploy.local.spawn import grapevine_argv
from deploy.processes import is_alive, send_signal
from tests.cluster.asking import last
from tests.cluster.local import grapevine
from tests.cluster.owned_drop_in import DropIn
from tests.support.processes import ServerProcess
from tests.support.waiting import wait_until

pytestmark = [pytest.mark.slow, pytest.mark.long]
ADMIN = "user admin on >root ~* &* +@all\n"


@pytest.fixture
def server(tmp_path):
    made = DropIn(tmp_path)
    yield made
    grapevine("down", "--force", "--dir", str(made.home))


def admits(server, login):
    """Whether the login works, which all processes must agree in."""
    [works] = {last(port, f"AUTH {login}") == "OK" for port in server.ports[:3]}
    return works


def test_a_change_is_everywhere_when_its_reply_comes(server):
    server.up()
    for number in range(20):
        assert server.ask(f"ACL SETUSER app reset on >{number}") == "OK"
        assert admits(server, f"app {number}")
    assert server.ask("ACL SETUSER app +@all|AUTH app 19|ACL DELUSER app") == "1"
    assert not admits(server, "app 19")


def test_what_a_command_has_revoked_stays_revoked_until_a_cold_start(server):
    server.up("requirepass a", "user bob on >b ~* +@all")
    assert server.ask("AUTH a|ACL DELUSER bob|CONFIG SET requirepass c") == "OK"

    server.run("restart", "--config", str(server.conf))
    assert [admits(server, each) for each in ("a", "bob b", "c")] == [False, False, True]

    server.run("down")
    assert "user bob, user default" in server.run("up", "--detach")
    assert [admits(server, each) for each in ("a", "bob b", "c")] == [True, True, False]


def test_a_password_of_set_holds_until_its_line_is_edited(server):
    server.up("requirepass a")
    server.run("restart", "--set", "requirepass=b")
    assert server.ask("AUTH b|CONFIG SET requirepass c") == "OK"

    server.restart("requirepass a")
    assert [admits(server, each) for each in "abc"] == [False, True, False]

    server.restart("requirepass d", "user default on >d ~* +@all")
    assert [admits(server, each) for each in "bd"] == [False, True]
    assert "override it" in grapevine("restart", "--set", "requirepass=e", "--dir", str(server.home)).stderr


def test_a_removed_password_returns_unless_the_file_is_rewritten(server):
    server.up("requirepass a")
    for rewrites in (False, True):
        assert server.ask("AUTH a|CONFIG SET requirepass b") == "OK"
        with redis.Redis(port=server.port, password="b") as client:
            client.config_set("requirepass", "")
            assert not rewrites or client.config_rewrite()

        server.run("down")
        server.run("up", "--detach", "--config", str(server.conf))
        assert (server.ask("PING") == "PONG") == rewrites


def test_a_refused_change_changes_nothing(server, tmp_path):
    file = tmp_path / "users.acl"
    file.write_text(ADMIN)
    server.up(f"aclfile {file}")
    before = server.ask("ACL LIST")

    file.write_text(f"user first on >a\nuser {'x' * 200} on\n")
    assert "at most 100 characters" in server.ask("ACL LOAD")
    assert "maxmemory" in server.ask("CONFIG SET requirepass a maxmemory much")
    assert "edit that line" in server.ask("CONFIG SET tls-port 1")
    assert "EXECABORT" in server.ask("MULTI|CONFIG SET requirepass a|EXEC")
    assert "nothing" in grapevine("restart", "--set", "aclfile=/nothing", "--dir", str(server.home)).stderr
    assert server.ask("ACL LIST") == before


def test_a_rolling_restart_says_that_it_moves_no_port(server):
    server.up()
    server.conf.write_text(server.conf.read_text() + f"port {server.ports[3]}\n")
    assert f"port stays {server.port}" in server.run("restart", "--dry-run", "--config", str(server.conf))


def test_a_failed_rolling_restart_leaves_the_old_password(server):
    server.up("requirepass a")
    wrong = ("--set", "requirepass=b", "--set", "gossip-key-file=/nothing")
    assert "old parameters" in grapevine("restart", "--yes", *wrong, "--dir", str(server.home)).stderr
    assert [admits(server, each) for each in "ab"] == [True, False]


def test_members_with_the_clients_login_are_not_locked_out(server):
    server.up("requirepass a", options=("--set", "masteruser="))
    assert "Change masteruser or masterauth" in server.ask("AUTH a|CONFIG SET requirepass b")
    assert (
        "run grapevine down"
        in grapevine("restart", "--set", "requirepass=b", "--dir", str(server.home)).stderr
    )
    assert admits(server, "a")

    assert server.ask("AUTH a|CONFIG SET masterauth b|CONFIG SET requirepass b") == "OK"
    server.run("down")
    server.up("requirepass b")
    assert admits(server, "b")


def test_no_client_learns_the_members_password(server, tmp_path):
    file = tmp_path / "users.acl"
    file.write_text("user exporter on >e +config|get\n")
    server.up(f"aclfile {file}")
    secret = existing_record(server.home).settings.get("masterauth")

    assert secret not in server.ask("CONFIG GET *")
    for port in server.ports[:3]:
        assert last(port, "AUTH exporter e|CONFIG GET MasterAuth") == ["MasterAuth", ""]
    assert server.ask("ACL SAVE") == "OK"
    assert MEMBER_USER not in file.read_text()


def test_a_new_member_is_told_of_the_key(server, tmp_path):
    server.up()
    assert server.ask("ACL SETUSER default >a") == "OK"

    words = ["node", "--cluster", "--port", str(server.ports[3]), "--join", f"127.0.0.1:{server.ports[0]}"]
    log = tmp_path / "newcomer.log"
    with ServerProcess("newcomer", grapevine_argv([*words, "--dir", str(tmp_path / "newcomer")]), log):
        wait_until(lambda: "tls/gossip.keys" in log.read_text())
        assert f":{server.ports[3]}@" not in server.ask("AUTH a|GRAPEVINE CLUSTER NODES")

        assert last(server.ports[3], f"CONFIG SET gossip-key-file {bus_key_file(server.home)}") == "OK"
        wait_until(lambda: f":{server.ports[3]}@" in server.ask("AUTH a|GRAPEVINE CLUSTER NODES"))


@pytest.mark.parametrize("first", [(), ("--set=requirepass=a",), ("--set=user=default on >a ~* +@all",)])
@pytest.mark.parametrize("edit", ["requirepass=c", "user=default on >c ~* +@all"])
def test_where_commands_last_a_failed_start_is_no_edit_back_to_an_earlier_login(server, first, edit):
    ports = (f"--port={server.ports[0]}", f"--router-port={server.port}")
    server.run("up", "--shards=1", "--router-mode=proxy", "--detach", *ports, *first)
    assert server.ask("AUTH a|ACL SETUSER default resetpass >b") == "OK"
    server.run("down")
    wrong = ("--set", edit, "--set", "unixsocket=/nothing/socket")
    assert grapevine("up", "--detach", *wrong, "--dir", str(server.home)).returncode == 1

    server.run("up", "--detach")
    assert "NOAUTH" in server.ask("PING")
    assert not admits(server, "a")


def test_a_restarted_process_has_the_users_that_the_others_have_loaded(server, tmp_path):
    file = tmp_path / "users.acl"
    file.write_text(f"{ADMIN}user default on >a ~* &* +@all\nuser grapevine-app on >g\n")
    server.up(f"aclfile {file}")
    file.write_text(ADMIN)
    assert server.ask("AUTH a|ACL LOAD") == "OK"

    server.run("restart")
    assert [admits(server, each) for each in ("a", "default other", "grapevine-app g")] == [
        True,
        False,
        False,
    ]


@pytest.mark.parametrize("is_killed", [False, True])
def test_a_load_that_loses_its_majority_and_its_client_is_completed(server, tmp_path, is_killed):
    file = tmp_path / "users.acl"
    file.write_text(ADMIN)
    server.up(f"aclfile {file}")
    assert server.ask(f"ACL SETUSER {WAY_BACK_PREFIX}1|ACL SETUSER admin >leaked") == "OK"
    processes = server.processes()
    nodes = [each for name, each in processes.items() if name.startswith("node")]

    file.write_text("".join(f"user app{number} on >a\n" for number in range(200)) + ADMIN)
    with socket.create_connection(("127.0.0.1", server.port)) as client:
        client.sendall(b"ACL LOAD\r\n")
        wait_until(lambda: server.ask("AUTH app0 a") == "OK")
        for node in nodes:
            send_signal(node, signal.SIGSTOP)
    try:
        logs = list(server.home.rglob("*.log"))
        wait_until(lambda: any("a change waits" in each.read_text() for each in logs), within_s=60)
    finally:
        for each in processes.values():
            send_signal(each, signal.SIGKILL if is_killed else signal.SIGCONT)

    if is_killed:
        wait_until(lambda: not any(map(is_alive, processes.values())))
        assert "overrides" not in server.up(f"aclfile {file}")
    for port in server.ports[:3]:
        wait_until(lambda port=port: "WRONGPASS" in last(port, "AUTH admin leaked"), within_s=60)
        wait_until(lambda port=port: last(port, "AUTH app199 a") == "OK")


def test_a_kill_right_after_a_command_does_not_make_it_last(server):
    server.up("user bob on >a", "user eve on >a")
    for command in ("ACL DELUSER eve", "ACL SETUSER bob >leaked"):
        processes = server.processes().values()
        assert server.ask(command) in ("1", "OK")
        for each in processes:
            send_signal(each, signal.SIGKILL)
        wait_until(lambda processes=processes: not any(map(is_alive, processes)))

        server.up("user bob on >b" if "bob" in command else "user bob on >a", "user eve on >a")
        assert admits(server, "eve a")

    assert server.ask("ACL SETUSER bob") == "OK"  # a vote brings up whatever the voters have accepted
    assert [admits(server, each) for each in ("bob leaked", "bob b")] == [False, True]
