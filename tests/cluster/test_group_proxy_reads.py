"""What a group's replica serves for a proxy: the reader port's reads, and hot keys."""

import socket

import pytest
import redis

from client.ports import free_ports
from tests.cluster.access import connect
from tests.cluster.asking import until
from tests.cluster.group import running_group
from tests.cluster.line_client import Connection
from tests.cluster.local import bus_key_of, process
from tests.support.waiting import wait_until

pytestmark = [pytest.mark.slow, pytest.mark.extended]

HOT_KEYS = ("--set", "hot-key-replica-ms=2000")


def assert_writing_scripts_fail_at_once(proxy, reader):
    script, library = "#!lua\nreturn 1", "#!lua name=lib\nredis.register_function('f', function() end)"
    with connect(proxy) as writer, connect(reader) as client:
        digest = writer.script_load(script)
        writer.function_load(library)
        wait_until(lambda: writer.wait(1, 100), "the replica has the function")
        for words in (("EVAL_RO", script), ("EVALSHA_RO", digest), ("FCALL_RO", "f")):
            with pytest.raises(redis.ResponseError, match="script with write flag"):
                client.execute_command(*words, 1, "key")


def test_a_groups_replica_serves_the_reader_port_and_announced_hot_keys(tmp_path_factory):
    def reads_at_replica(port):
        with group.client(replica) as node, socket.create_connection(("127.0.0.1", port), 30) as sock:
            node.config_resetstat()
            assert Connection(sock)(*["GET key"] * 1000) == b"1"
            return node.info("commandstats").get("cmdstat_get", {}).get("calls", 0)

    directory = tmp_path_factory.mktemp("router")
    with running_group(tmp_path_factory.mktemp("group"), *HOT_KEYS, replicas=1) as group:
        proxy, reader = free_ports(2)
        words = ["--port", str(proxy), "--dir", str(directory), "--join", f"127.0.0.1:{group.router}"]
        words += ["--set", "router-mode=proxy", "--set", f"router-reader-port={reader}", *HOT_KEYS]
        with process("router", *words, bus_key_of(group.directory), log=directory / "log"):
            until(proxy, "SET key 1", ["OK"])
            (replica,) = wait_until(lambda: [at for at in group.nodes if group.info(at)["role"] == "slave"])
            with group.client(replica) as node:
                wait_until(lambda: node.get("key") == b"1", "the replica has the key")
            wait_until(lambda: reads_at_replica(reader), "the replica serves the reader port")
            assert_writing_scripts_fail_at_once(proxy, reader)
            wait_until(lambda: reads_at_replica(proxy), "the replica serves the hot key")
            assert group.info(replica)["grapevine_hot_key_answers"] > 0
