"""`grapevine scale`: which nodes it chooses, and what it refuses before it changes anything."""

import os
import re
import signal
import socket
from dataclasses import replace
from functools import partial

import pytest
import trio
from cryptography import x509

from client.errors import Failed
from client.login import Login, log_in_as, present_login
from client.ports import free_ports
from client.topology import Address
from deploy.cli import main
from deploy.commands.plain_screen import PlainScreen
from deploy.local.access.certificates import make_certificates
from deploy.local.node_directory import KEPT_FOLDER, clear_directory
from deploy.local.record import ClusterRecord, existing_record, read_record, write_record
from deploy.local.reshaping import shape_of
from deploy.operations.autoscaling import Decision
from deploy.operations.scale_auto import AutoscaleOptions, _Keeper
from deploy.operations.scale_local import _Scaling, ports_for_new_nodes, resize, scaling_alone
from deploy.operations.scale_memcached import _announce_nodes
from deploy.processes import identify
from deploy.spec.plan import ClusterPlan
from deploy.spec.settings import SharedSettings
from gossip.shape import Shape
from node.backups.local_backup import make_kept
from node.lifecycle.stop_mark import is_stopping
from tests.cluster.local import grapevine, running_cluster
from tests.support.in_process import call, start_node
from tests.support.views import node_views
from tests.support.waiting import wait_until


@pytest.mark.parametrize(
    ("spares", "shards", "replicas"), [(0, 1, 1), (2, 1, 1), (2, 3, 1), (12, 8, 1), (2, None, 2), (12, 2, 5)]
)
def test_the_nodes_for_new_shards_do_not_count_as_replicas(spares, shards, replicas):
    views = node_views([Address("127.0.0.1", port) for port in range(7000, 7004)])
    views += [replace(views[0], id=f"spare{number}") for number in range(spares)]
    assert shape_of(views, shards) == Shape(2, replicas)


def test_a_new_node_avoids_the_http_port_that_the_router_has(tmp_path):
    ports = free_ports(6)
    plan = ClusterPlan(
        1, 0, ports[0], 0, tmp_path, settings=SharedSettings(("http-port=0", f"http-port={ports[3]}"))
    )
    with socket.create_server(("127.0.0.1", ports[4])):
        assert ports_for_new_nodes(plan, 1) == [ports[2]]


@pytest.mark.slow
def test_no_more_memcached_nodes_end_than_the_count_allows(tmp_path):
    ports, directory = free_ports(2), ("--dir", str(tmp_path))
    shape = ("--engine", "memcached", "--nodes", "2", "--port", str(ports[0]), "--fork")
    try:
        assert grapevine("up", "--detach", *shape, *directory).returncode == 0
        refused = grapevine("scale", "--nodes", "1", "--ending", f"{ports[0]},{ports[1]}", *directory)
        assert "would leave 0 nodes" in refused.stderr, (tmp_path / "launcher.log").read_text()
        assert len(read_record(tmp_path).started) == 2
    finally:
        grapevine("down", *directory)


@pytest.mark.slow
@pytest.mark.long
def test_no_replica_ends_if_a_primary_is_named_too(tmp_path):
    with running_cluster(tmp_path, shards=2, replicas=1, secured=False) as cluster:
        ending = f"{cluster.ports[3]},{cluster.ports[1]}"
        refused = grapevine("scale", "--replicas", "0", "--ending", ending, "--dir", str(tmp_path))
        assert "only replicas can be removed" in refused.stderr
        assert len(cluster.node(cluster.port).execute_command("CLUSTER NODES")) == 4


@pytest.mark.slow
@pytest.mark.long
def test_a_node_without_a_role_gets_one(tmp_path):
    with running_cluster(tmp_path, shards=1, replicas=1, secured=False) as cluster:
        node = cluster.node(cluster.ports[1])
        node.execute_command("CLUSTER", "REPLICATE", "NO", "ONE")  # as an interrupted scaling leaves it
        wait_until(lambda: node.info("replication")["role"] == "master", "it has left its shard")
        done = grapevine("scale", "--replicas", "1", "--dir", str(tmp_path))
        assert node.info("replication")["role"] == "slave", done.stdout + done.stderr


@pytest.mark.slow
@pytest.mark.long
def test_scaling_gives_up_on_a_node_that_cannot_be_forgotten(tmp_path, capsys, monkeypatch):
    with running_cluster(tmp_path, shards=1, replicas=1, secured=False) as cluster:
        cluster.node(cluster.port).execute_command("ACL", "SETUSER", "default", "-cluster|forget")
        monkeypatch.setattr("deploy.operations.scale_local.STALL_TIMEOUT_S", 8)
        monkeypatch.setattr("deploy.local.access.own_login._keeps_login", False)  # --user sets both
        monkeypatch.setattr("client.login._present", Login())
        assert main(["scale", "--replicas", "0", "--dir", str(tmp_path), "--user", "default"]) == 1
        assert "NOPERM" in capsys.readouterr().err


@pytest.mark.slow
def test_autoscaling_deletes_no_part_of_a_backup(tmp_path, capsys, request):
    request.addfinalizer(partial(log_in_as, present_login()))  # the keeper takes the cluster's login
    with running_cluster(tmp_path, shards=2, restart=False, secured=False) as cluster:
        staying, dead = (each.address for each in cluster.whole().primaries())
        trio.run(make_kept, [staying, dead], "monday")
        os.kill(cluster.pid(dead.port), signal.SIGKILL)
        dry_run = ("scale", "--dry-run", "--dir", str(tmp_path))
        wait_until(lambda: grapevine(*dry_run).returncode == 0, "every shard serves", within_s=60)

        keeper = _Keeper(tmp_path, AutoscaleOptions(), PlainScreen(), dry_run=False)
        for shards in (1, 3):
            trio.run(keeper._act, Decision(shards, False, "a test"), trio.Event())
            assert re.search("the shards stay: .* cannot be restored: monday", capsys.readouterr().err)
            assert (tmp_path / f"node-{dead.port}" / KEPT_FOLDER / "monday").exists()


def test_a_new_node_leaves_the_first_address_to_a_router(tmp_path):
    port = free_ports(1)[0]
    assert ports_for_new_nodes(ClusterPlan(1, 0, port, 0, tmp_path, host="127.1.0.1"), 1) == [port + 2]


def memcached_record(directory, port, **more):
    """Two nodes, with this process in place of their launcher."""
    record = ClusterRecord(2, 0, port, 0, True, identify(os.getpid()), engine="memcached", **more)
    write_record(directory, record)
    return ["scale", "--dry-run", "--dir", str(directory)]


def test_a_new_memcached_node_avoids_a_taken_http_port(tmp_path, capsys):
    ports = free_ports(8)
    scale = memcached_record(tmp_path, ports[0], settings=SharedSettings((f"http-port={ports[4]}",)))
    with socket.create_server(("127.0.0.1", ports[6])):
        assert main([*scale, "--nodes", "3"]) == 0
    assert f"node-{ports[3]} start" in capsys.readouterr().out


@pytest.mark.parametrize(
    ("words", "status", "text"),
    [
        ("--nodes 1 --ending node-9", 1, "there is no node-9"),
        ("--nodes 1 --ending node-9,node-{port}", 0, "node-{port} stop"),
        ("--replicas 1", 0, "--replicas is ignored"),
        ("--auto --after inf", 2, "infinite"),
        ("--ending node-9 -u redis://127.0.0.1:{port}", 1, "--ending is ignored"),
    ],
)
def test_an_option_that_cannot_apply_is_reported(tmp_path, capsys, monkeypatch, words, status, text):
    monkeypatch.setattr("deploy.operations.scale_remote.START_S", 0)
    port = free_ports(2)[0]
    assert main([*memcached_record(tmp_path, port), *words.format(port=port).split()]) == status
    assert text.format(port=port) in "".join(capsys.readouterr())


def test_only_one_command_scales_at_a_time(tmp_path, capsys):
    words = memcached_record(tmp_path, free_ports(2)[0])
    with scaling_alone(tmp_path):
        assert main(words) == 1
        assert not is_stopping(tmp_path)
    assert "being scaled already" in capsys.readouterr().err


@pytest.mark.skipif(os.geteuid() != 0, reason="needs root")
def test_the_lock_that_root_makes_belongs_to_the_clusters_user(tmp_path):
    memcached_record(tmp_path, free_ports(2)[0])
    os.chown(tmp_path / "cluster.json", 12, 34)
    with scaling_alone(tmp_path):
        assert (tmp_path / "scale.lock").stat().st_uid == 12


def test_a_removed_node_leaves_what_may_be_the_only_copy(tmp_path):
    for name in ("given-up-1-212.rdb", "dump.rdb", "node.log"):
        (tmp_path / name).touch()
    clear_directory(tmp_path)
    assert [each.name for each in tmp_path.iterdir()] == ["given-up-1-212.rdb"]


def test_no_memcached_node_loses_its_items_without_an_answer(tmp_path, capsys):
    memcached_record(tmp_path, free_ports(2)[0])
    assert main(["scale", "--nodes", "1", "--dir", str(tmp_path)]) == 1
    assert "--yes" in capsys.readouterr().err


async def test_a_node_that_rejects_the_list_of_nodes_is_named(nursery, tmp_path):
    _, address = await start_node(nursery, tmp_path)
    await call(address, "ACL SETUSER default -config")
    plan = ClusterPlan(1, 0, address.port, 0, tmp_path)
    with pytest.raises(Failed, match=f"{address} rejected"):
        await _announce_nodes(plan, plan.node_ports)


async def test_the_certificate_names_the_address_of_every_new_node(tmp_path):
    write_record(tmp_path, ClusterRecord(63, 0, 7000, 0, host="127.1.0.1"))
    make_certificates(tmp_path, ())
    with pytest.raises(Failed, match="no launcher supervises"):
        await resize(existing_record(tmp_path).plan(tmp_path), Shape(64, 0), range(7001, 7065))
    certificate = x509.load_pem_x509_certificate((tmp_path / "tls/node.crt").read_bytes())
    names = certificate.extensions.get_extension_for_class(x509.SubjectAlternativeName).value
    assert {f"127.1.0.{number}" for number in range(1, 66)} <= {str(each.value) for each in names}


def test_memcached_nodes_that_still_start_are_not_scaled(tmp_path, capsys):
    launcher = identify(os.getpid())
    write_record(tmp_path, ClusterRecord(1, 0, free_ports(2)[0], 0, launcher=launcher, engine="memcached"))
    assert main(["scale", "--nodes", "2", "--dry-run", "--dir", str(tmp_path)]) == 1
    assert "still starting" in " ".join(capsys.readouterr().err.split())


async def test_no_node_ends_while_nobody_can_tell_its_role(tmp_path):
    ports = free_ports(2)
    write_record(tmp_path, ClusterRecord(1, 1, ports[0], 0, formed=True))
    with pytest.raises(Failed, match="none of the other nodes answers"):
        await _Scaling(existing_record(tmp_path).plan(tmp_path), Shape(1, 0), None).run(None, [ports[0]])


@pytest.mark.parametrize(("count", "planned", "replicas"), [(3, 1, 1), (2, 1, 0), (4, 2, 1), (4, 0, 0)])
def test_a_shard_that_has_lost_its_replica_costs_the_others_none(count, planned, replicas):
    views = node_views([Address("127.0.0.1", port) for port in range(7000, 7004)])
    views.sort(key=lambda view: not view.owned)
    assert shape_of(views[:count], 3, planned) == Shape(2, replicas)
