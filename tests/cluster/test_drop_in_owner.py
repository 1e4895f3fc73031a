"""A drop-in's stops and its redis.conf, where `chaos lifecycle --owner` has no Redis to compare with."""

import re
import signal
from dataclasses import replace

import pytest
import trio

from client.topology import Address
from deploy.local.first_start import OPENED_FILE
from deploy.local.record import existing_record, write_record
from deploy.operations import restart_remote
from deploy.processes import is_alive, send_signal
from router.conf_record import CONF_RECORD
from tests.cluster.asking import last
from tests.cluster.local import grapevine
from tests.cluster.owned_drop_in import DropIn
from tests.support.oracle import RedisServer
from tests.support.waiting import wait_until

pytestmark = [pytest.mark.slow, pytest.mark.extended]


@pytest.fixture
def server(tmp_path):
    made = DropIn(tmp_path)
    yield made
    grapevine("down", "--force", "--dir", str(made.home))


def test_a_refused_shutdown_leaves_it_serving(server):
    server.up("user app on >a ~* +@all -@admin")
    assert "NOPERM" in server.ask("AUTH app a|SET a 1|SHUTDOWN")
    assert "NOPERM" in server.ask("AUTH app a|CONFIG REWRITE")

    obstacle = server.home / f"node-{server.ports[0]}" / "dump.rdb"
    obstacle.unlink(missing_ok=True)
    obstacle.mkdir()
    assert "Errors trying to SHUTDOWN" in server.ask("SHUTDOWN")
    obstacle.rmdir()

    send_signal(launcher := server.processes()["launcher"], signal.SIGKILL)
    wait_until(lambda: not is_alive(launcher))
    assert "grapevine down" in server.ask("SHUTDOWN")
    assert server.ask("GET a") == "1"


def test_the_primary_has_saved_while_a_replica_holds_up_the_stop(server):
    server.up()
    processes = server.processes()
    server.ask("SET a precious")
    send_signal(processes[f"node-{server.ports[1]}"], signal.SIGSTOP)
    send_signal(processes["launcher"], signal.SIGINT)

    snapshot = server.home / f"node-{server.ports[0]}" / "dump.rdb"
    wait_until(lambda: snapshot.exists() and b"precious" in snapshot.read_bytes())
    assert is_alive(processes[f"node-{server.ports[1]}"])

    send_signal(processes["launcher"], signal.SIGINT)
    wait_until(lambda: not any(map(is_alive, processes.values())))
    assert "killing all processes" in (server.home / "launcher.log").read_text()


@pytest.mark.long
def test_the_replica_goes_on_from_its_own_file_after_a_stop(server):
    server.up()
    server.ask("SET a 1")
    server.restart()

    logs = "".join(path.read_text() for path in server.home.glob("node-*/node.log"))
    assert (logs.count("asks for a full sync"), logs.count("resumes from offset")) == (1, 1)


def test_data_that_0_10_has_left_without_formed_stays(server):
    server.up("timeout 9")
    server.ask("SET a 1")
    server.run("down")
    write_record(server.home, replace(existing_record(server.home), formed=False))
    (server.home / OPENED_FILE).unlink()
    (server.home / CONF_RECORD).unlink()

    assert re.search(r"kept from an earlier --set.* timeout\b", server.up())
    assert server.ask("GET a") == "1"


def test_edits_lose_neither_data_nor_the_password(server):
    server.up("requirepass p", "hz 20", "timeout 9", "user bob on >b +@all")
    server.ask("AUTH p|SET a 1|CONFIG SET hz 30 timeout 8|ACL SETUSER bob ~*")

    server.port = server.ports[3]
    said = server.restart("hz 25", "dbfilename other.rdb")
    for words in ("requirepass stays", "had set them: hz, timeout, user bob", "user bob is removed"):
        assert words in said
    assert server.ask("AUTH p|CONFIG GET hz") == "['hz', '25']"
    assert "NOAUTH" in server.ask("GET a")
    assert "WRONGPASS" in server.ask("AUTH bob b")
    assert server.ask("AUTH p|GET a") == "1"
    assert server.run("status", "--json").count('"role": "router"') == 1

    server.restart(options=("--set", "requirepass="))
    assert server.ask("GET a") == "1"


def test_a_hardened_file_of_redis_8(server):
    names = "FLUSHALL KEYS CONFIG SHUTDOWN SAVE BGSAVE DEBUG INFO CLIENT SCRIPT CLUSTER PSYNC SYNC HELLO"
    disabled = names.split()
    lines = [f'rename-command {name} ""' for name in disabled]
    lines += [
        "loadmodule /usr/lib/redis/modules/redistimeseries.so",
        "logfile redis.log",
        "pidfile redis.pid",
    ]

    said = server.up(*lines)
    assert "no time series" in said
    assert not any(word in said for word in ("slot", "vote", "sync", "16383"))
    for name in disabled:
        assert "unknown command" in server.ask(name)
    assert "EXECABORT" in server.ask("SELECT 3|SET a 1|MULTI|FLUSHALL|EXEC")
    assert "Unknown Redis command" in server.ask("EVAL redis.call('flushall') 0")
    server.run("status")

    server.run("down")
    assert not server.conf.with_name("redis.pid").exists()
    log = server.conf.with_name("redis.log").read_text()
    assert all(words in log for words in ("Ready to accept", f"node-{server.ports[1]} ", "the data stays"))
    server.up(*lines)
    assert server.ask("SELECT 3|GET a") == "1"


def test_a_tools_shutdown_ends_only_the_router(server):
    server.up()
    trio.run(restart_remote._shut_down, Address("127.0.0.1", server.port))
    wait_until(lambda: f"router-{server.port} is back" in (server.home / "launcher.log").read_text())


@pytest.mark.long
def test_a_rolling_restart_follows_deleted_lines(server):
    server.up("timeout 9")
    server.conf.write_text(server.conf.read_text().replace("timeout 9", "hz 33"))
    assert "timeout '9' -> '0'" in server.run("restart", "--config", str(server.conf))
    assert "hz changes from '33'" in server.restart()


def test_a_start_that_keeps_clients_out_gets_the_routers_vote(server):
    server.up(options=("--replicas", "0", "--no-restart"))
    server.ask("SET a saved|SAVE")
    backup = server.conf.with_name("backup.rdb")
    backup.write_bytes((server.home / f"node-{server.ports[0]}" / "dump.rdb").read_bytes())
    server.ask("SET a later")

    send_signal(
        node := server.processes()[f"node-{server.ports[0]}"], signal.SIGTERM
    )  # it hands its vote over
    wait_until(lambda: not is_alive(node))
    server.run("down")

    server.up("user bob on >b ~* +@all", options=("--restore", str(backup)))
    assert server.ask("AUTH bob b|GET a") == "saved"
    server.run("status")


def test_shutdown_saves_after_clients_have_changed_the_members_password(server):
    server.up('save ""')
    server.ask("SET a precious|CONFIG SET masterauth one|ACL SETUSER default >one")
    assert server.ask("AUTH one|CONFIG REWRITE") == "OK"
    assert (
        server.ask("AUTH one|ACL SETUSER default >two|CONFIG SET masterauth two|ACL SETUSER default <one")
        == "OK"
    )

    server.shut_down(server.port, "two")
    assert b"precious" in (server.home / f"node-{server.ports[0]}" / "dump.rdb").read_bytes()


def test_shutdown_save_at_a_router_that_ends_alone(server):
    node, _, router, proxy = server.ports
    shape = ("--shards=1", "--replicas=0", f"--port={node}", f"--router-port={router}")
    server.run(
        "up",
        "--detach",
        "--fork",
        *shape,
        "--set",
        "router-hide-cluster=yes",
        "--set",
        f"router-proxy-port={proxy}",
    )
    snapshot = server.home / f"node-{node}" / "dump.rdb"
    snapshot.mkdir()
    assert "has not saved" in last(proxy, "SET a precious|SHUTDOWN SAVE")
    snapshot.rmdir()

    server.shut_down(proxy)
    assert b"precious" in snapshot.read_bytes()
    wait_until(lambda: f"router-{router} is back" in (server.home / "launcher.log").read_text())


def test_config_set_lasts_in_the_file_or_is_refused(server):
    server.up("hz 20")
    server.ask("CONFIG SET timeout 8")
    server.run("config", "set", "hz=30", "maxmemory=9mb", "router-split-batches=yes")
    server.run("config", "reset", "maxmemory")

    aside = server.conf.rename(server.conf.with_name("aside"))
    refused = grapevine("config", "set", "hz=40", "--dir", str(server.home))
    assert (refused.returncode, server.ask("CONFIG GET hz")) == (1, "['hz', '30']")
    assert "router-split-batches" not in aside.rename(server.conf).read_text()

    server.run("down")
    server.run("up", "--detach", "--config", str(server.conf))
    for name, value in {"hz": 30, "timeout": 0, "maxmemory": 0, "router-split-batches": "yes"}.items():
        assert server.ask(f"CONFIG GET {name}") == f"['{name}', '{value}']"


def test_config_set_writes_its_line_while_no_router_answers(server):
    server.up(options=("--no-restart",))
    send_signal(router := server.processes()[f"router-{server.port}"], signal.SIGKILL)
    wait_until(lambda: not is_alive(router))

    server.run("config", "set", "hz=30")
    assert "hz 30" in server.conf.read_text()


def test_a_changed_user_of_processes_conf_returns_to_its_line(server):
    server.home.mkdir()
    (server.home / "processes.conf").write_text("user ops on >old ~* +@all\n")
    server.up(options=("--replicas", "0"))
    assert server.ask("ACL SETUSER ops resetpass >new") == "OK"

    server.restart()
    assert server.ask("AUTH ops old") == "OK"
    assert "WRONGPASS" in server.ask("AUTH ops new")


@pytest.mark.long
def test_a_restore_writes_its_settings_and_users_to_the_file(server, tmp_path):
    server.up(options=("--replicas", "0"))
    server.ask("CONFIG SET hz 30|ACL SETUSER shop on >secret ~* +get")
    server.run("backup", "--to", str(tmp_path / "backup"))
    server.restart()

    words = ("restore", "--without-keys", "--with-settings", "--from", str(tmp_path / "backup"))
    server.run(*words, "--with-users")
    server.restart(*server.conf.read_text().splitlines()[2:])
    assert (server.ask("CONFIG GET hz"), server.ask("AUTH shop secret")) == ("['hz', '30']", "OK")


@pytest.mark.long
@pytest.mark.parametrize("saves", [False, True])
def test_a_log_that_a_command_has_turned_off_counts_again_unless_a_snapshot_is_newer(server, saves):
    lines = ("appendonly yes", 'save ""')
    server.up(*lines)
    server.ask("SET a logged|CONFIG SET appendonly no" + "|SET a saved|SAVE" * saves)

    for _ in range(2):
        server.restart(*lines)
        assert server.ask("GET a") == ("saved" if saves else "logged")
        assert server.ask("CONFIG GET appendonly") == "['appendonly', 'yes']"


@pytest.mark.long
def test_a_set_holds_until_a_later_edit_of_its_line(server):
    server.up("hz 20")
    server.ask("CONFIG SET hz 21")
    server.conf.write_text(server.conf.read_text().replace("hz 20", "hz 22"))
    server.run("restart", "--set", "hz=23")
    assert server.ask("CONFIG GET hz") == "['hz', '23']"

    for line, value in ((22, 23), (24, 24)):
        server.restart(f"hz {line}")
        assert server.ask("CONFIG GET hz") == f"['hz', '{value}']"


def test_the_password_moves_into_an_aclfile_and_outlasts_another(server, tmp_path):
    (tmp_path / "old.acl").write_text("user default on >a ~* &* +@all\n")
    (tmp_path / "new.acl").write_text("user bob on >b ~* +@all\n")
    server.up("user default on >first ~* &* +@all")
    server.restart(f"aclfile {tmp_path}/old.acl")
    assert server.ask("AUTH a") == "OK"

    assert "aclfile stays" in server.restart(f"aclfile {tmp_path}/new.acl")
    assert "NOAUTH" in server.ask("GET a")


def test_a_rolling_restart_takes_no_command_from_the_launcher(server):
    server.up(options=("--set", "masteruser="))
    done = grapevine("restart", "--set", 'rename-command=BGSAVE ""', "--dir", str(server.home))
    assert done.returncode == 1
    assert "run grapevine down" in done.stderr


def test_a_trial_beside_redis_leaves_it_its_pidfile(server, tmp_path):
    pidfile = tmp_path / "redis.pid"
    with RedisServer("--pidfile", str(pidfile)):
        wait_until(lambda: pidfile.exists() and pidfile.read_text())
        before = pidfile.read_text()

        assert "names a running Redis" in server.up(f"pidfile {pidfile}")
        server.run("down")
        assert pidfile.read_text() == before
