"""What a drop-in's directory records of its configuration, at the starts that are out of the ordinary."""

import shutil

import pytest

from gossip.state import STATE_FILE
from tests.cluster.asking import ask
from tests.cluster.local import grapevine
from tests.cluster.owned_drop_in import DropIn
from tests.cluster.two_versions import OLD, needs_release
from tests.node.persistence.bad_disks import fill, small_disk

pytestmark = [pytest.mark.slow, pytest.mark.extended]


@pytest.fixture
def server(tmp_path):
    made = DropIn(tmp_path)
    yield made
    grapevine("down", "--force", "--dir", str(made.home))


def one_node(server):
    ports = ("--port", str(server.ports[0]), "--router-port", str(server.port))
    return ("up", "--detach", "--fork", "--shards", "1", "--replicas", "0", *ports)


@needs_release
def test_the_last_release_takes_back_one_without_a_redis_conf(server):
    server.run(*one_node(server), "--drop-in")
    assert server.ask("CONFIG SET hz 30|CONFIG REWRITE") == "OK"
    server.run("down")

    OLD.run("up", "--detach", "--dir", server.home, "--set", "timeout=9")
    assert ask(server.port, "CONFIG GET hz|CONFIG GET port") == [["hz", "30"], ["port", str(server.port)]]


def test_a_cluster_that_up_converts_keeps_the_lines_of_its_file(server):
    server.conf.write_text("timeout 9\nspread-databases none\n")
    hiding = ("--set", "router-mode=proxy", "--set", "router-hide-cluster=yes")
    server.run(*one_node(server), "--config", str(server.conf), *hiding)
    server.run("config", "set", "hz=30")
    server.run("down")

    server.run("up", "--detach", "--fork")
    assert ask(server.port, "CONFIG GET timeout|CONFIG GET hz") == [["timeout", "9"], ["hz", "30"]]


def test_one_that_is_formed_anew_takes_the_settings_that_had_ended(server):
    server.up(options=("--replicas", "0"))
    server.ask("CONFIG SET hz 20|CONFIG SET hz 21|CONFIG SET hz 22|CONFIG SET hz 23|SET a 1")
    server.run("down")
    (server.home / f"node-{server.ports[0]}" / STATE_FILE).unlink()

    assert "formed anew" in server.up(options=("--restore", str(_saved_dump(server))))
    server.run("config", "set", "hz=30")
    assert ask(server.ports[0], "CONFIG GET hz") == [["hz", "30"]]


def _saved_dump(server):
    return shutil.copy(server.home / f"node-{server.ports[0]}/dump.rdb", server.home.parent / "saved.rdb")


def test_a_temporary_setting_ends_on_a_full_disk(tmp_path):
    with small_disk(tmp_path / "disk", "20m") as disk:
        server = DropIn(disk)
        try:
            server.up('save ""', options=("--replicas", "0"))
            server.ask("CONFIG SET hz 30")
            server.run("down")

            fill(disk)
            server.run("up", "--detach", "--fork")
            assert server.ask("CONFIG GET hz") == "['hz', '10']"
        finally:
            grapevine("down", "--force", "--dir", str(server.home))


def test_only_a_user_that_may_rewrite_the_file_writes_to_it(server):
    server.up("user tuner on nopass ~* +@all -config|rewrite", options=("--replicas", "0"))
    assert server.ask("AUTH tuner any|GRAPEVINE CONFIG WRITE hz=30").startswith("NOPERM")
    assert "hz" not in server.conf.read_text()


def test_set_corrects_a_line_of_processes_conf(server):
    server.run(*one_node(server), "--drop-in")
    server.run("down")

    (server.home / "processes.conf").write_text("probe-interval-ms 5000\n")
    assert "would start" in server.run("up", "--dry-run", "--set", "lease-ms=10000")


def test_a_restart_counts_a_deleted_line_as_a_change(server):
    server.up("hz 20", options=("--replicas", "0"))
    server.conf.write_text(server.conf.read_text().replace("hz 20", ""))
    assert "and change hz" in server.run("restart", "--config", str(server.conf), "--dry-run", "--force")


def test_a_restore_writes_its_users(server, tmp_path):
    server.run(*one_node(server), "--drop-in")
    server.ask("ACL SETUSER shop on >secret ~* +get")
    server.run("backup", "--to", str(tmp_path / "backup"))
    server.ask("ACL DELUSER shop")

    server.run("restore", "--without-keys", "--with-users", "--from", str(tmp_path / "backup"))
    assert "user shop" in (server.home / "drop-in.conf").read_text()
