"""Every generic operation works on every module type, for small values and for those saved in steps."""

from __future__ import annotations

import itertools
import subprocess
import sys
from collections.abc import Iterator

import pytest

from bench.harness.samples import sample as sample_call
from node.commands import all_commands
from node.engine.commands.slot_writer import SlotWriter
from node.engine.data.rdb import Decoder, SnapshotWriter
from node.engine.memory.crc64 import crc64
from node.engine.requests.reply import OK, Status
from node.engine.structures.module_types import MODULE_TYPES, MODULES
from tests.support.module_values import SAMPLES, Node, words_of

LATER_MS = 4_000_000_000_000
every_type = pytest.mark.parametrize("name", SAMPLES)


@pytest.fixture(params=[3, 700], ids=["small", "large"])
def node(request: pytest.FixtureRequest, name: str) -> Iterator[Node]:
    node = Node()
    node.engine.effects.activate()
    yield node.build(name, request.param)
    node.used_bytes()
    node.ask("FLUSHALL")
    assert node.used_bytes() == 0


@every_type
def test_key_commands_treat_it_like_any_value(node: Node, name: str) -> None:
    assert node.ask("TYPE k") == Status(name.encode())
    assert node.ask("OBJECT ENCODING k") == b"raw"
    assert abs(node.ask("MEMORY USAGE k") - node.used_bytes()) <= 8
    node.ask("SET text v")
    for spelling in (name, name.upper()):
        assert node.ask(f"SCAN 0 TYPE {spelling}") == [b"0", [b"k"]]
    before = node.ask(node.sample.read)
    assert [node.ask(f"PEXPIREAT k {LATER_MS}"), node.ask("COPY k copy")] == [1, 1]
    node.ask(node.sample.change(0))
    assert node.ask(node.sample.read) != before
    assert node.ask("PEXPIRETIME k") == LATER_MS
    assert [node.ask(line) for line in ("RENAME copy k", "MOVE k 1", "SELECT 1")] == [OK, 1, OK]
    assert [node.ask(node.sample.read), node.ask("PEXPIRETIME k")] == [before, LATER_MS]


@every_type
def test_commands_of_other_types_leave_it_alone(node: Node) -> None:
    before = node.digest()
    assert node.call(b"GET", b"k").startswith(b"-WRONGTYPE")
    own = node.engine.registry.get(node.sample.read.split()[0])
    assert own is not None
    for spec in all_commands():
        overwrites = spec.name == "set" or any(keys.access[:2] in ("OW", "RM") for keys in spec.key_specs)
        if spec.first_key and spec.group not in (own.spec.group, "generic", "pubsub") and not overwrites:
            words = sample_call(spec, options=False)
            for at in spec.key_positions(words):
                words[at] = b"k"
            if spec.name != "delex":
                node.call(*words)
    assert node.digest() == before


@every_type
def test_a_payload_and_the_replication_stream_rebuild_it(node: Node) -> None:
    restored, replica = Node(), Node()
    before = node.digest()
    for number in range(20):
        node.ask(node.sample.change(number))
    assert restored.value(b"RESTORE", b"k", b"0", node.ask("DUMP k")) == OK
    replica.apply(node.engine.effects.read(0, 1 << 24))
    assert restored.digest() == replica.digest() == node.digest() != before


@every_type
@pytest.mark.parametrize("then", ["PING", "DEL k", "RENAME k other", "FLUSHALL"])
def test_overlapping_snapshots_and_a_slot_move_get_the_value_of_their_start(node: Node, then: str) -> None:
    keyspace, numbers = node.engine.keyspace, itertools.count()
    node.ask(f"PEXPIREAT k {LATER_MS}")
    node.ask("TAG k red")
    running = []
    for moves in (False, True, False):
        abandoned = SnapshotWriter(keyspace, {}, limit_bytes=1 << 24)
        writer: SlotWriter | SnapshotWriter
        if moves:
            writer = SlotWriter(keyspace, range(16384), limit_bytes=1 << 24)
        else:
            writer = SnapshotWriter(keyspace, {}, limit_bytes=1 << 24)
        running.append((writer, writer.step(5000), node.digest()))
        for number in itertools.islice(numbers, 20):
            node.ask(node.sample.change(number))
        abandoned.close()
    node.ask(then)
    for writer, unfinished, wanted in running:
        data, more, loaded = writer.take(), unfinished, Node()
        while more:
            node.ask(node.sample.change(next(numbers)))
            keyspace.free_some(1000)
            more = writer.step(5000)
            data += writer.take()
        if isinstance(writer, SlotWriter):
            loaded.apply(data)
        else:
            decoder = Decoder(loaded.engine.keyspace, keep_expired=True)
            for at in range(0, len(data), 7):
                decoder.feed(data[at : at + 7])
            assert decoder.done
        assert loaded.digest() == wanted
        loaded.ask("INVALIDATE GONE red")
        assert loaded.ask("EXISTS k") == 0


@every_type
def test_a_large_value_is_saved_in_steps_and_freed_in_the_background(name: str) -> None:
    node = Node().build(name, 1500)
    writer, steps = SnapshotWriter(node.engine.keyspace, {}, limit_bytes=1 << 24), 0
    while writer.step(1000):
        steps += bool(writer.take())
    assert steps >= 3
    node.ask("DEL k")
    assert node.engine.keyspace.memory()["used_bytes"] > 0
    assert node.used_bytes() == 0


@every_type
def test_it_is_evicted_and_its_writes_respect_maxmemory(node: Node) -> None:
    node.engine.evictor.set_policy("noeviction")
    node.engine.evictor.set_limit(1)
    assert node.call(*words_of(node.sample.change(0))).startswith(b"-OOM")
    node.engine.evictor.set_policy("allkeys-lru")
    node.engine.evictor.evict_some()
    assert (node.engine.keyspace.evicted, node.used_bytes()) == (1, 0)


@every_type
def test_a_write_reaches_subscribers_and_watchers_and_obeys_acl(name: str) -> None:
    node = Node().build(name, 3)
    subscriber, watcher = node.connect(), node.connect()
    node.engine.observer.notify("Kd")
    subscriber.feed(b"SUBSCRIBE __keyspace@0__:k\r\n")
    watcher.feed(b"WATCH k\r\nMULTI\r\n")
    node.ask(node.sample.change(0))
    assert b"message" in subscriber.feed(b"PING\r\n")
    assert watcher.feed(b"EXEC\r\n") == b"*-1\r\n"
    assert node.ask(f"ACL SETUSER default -@{node.sample.category}") == OK
    assert node.call(*words_of(node.sample.change(1))).startswith(b"-NOPERM")


@every_type
def test_a_truncated_payload_is_refused_and_a_damaged_one_does_no_harm(name: str) -> None:
    def restore(body: bytes) -> bytes:
        body += b"\x09\0"
        return node.call(b"RESTORE", b"k", b"0", body + crc64(body).to_bytes(8, "little"), b"REPLACE")

    node = Node().build(name, 2)
    body = node.ask("DUMP k")[:-10]
    for at in range(1, min(len(body) - 1, 150)):
        assert restore(body[:at]) == b"-ERR Bad data format\r\n"
        restore(body[:at] + b"\0")
        for byte in (b"\0", b"\2", b"\x81", b"\xff"):
            if restore(body[:at] + byte + body[at + 1 :]) == b"+OK\r\n":
                node.pipeline([words_of(node.sample.read), words_of(node.sample.change(0))])
    node.ask("DEL k")
    assert node.used_bytes() == 0


def test_clients_find_the_modules_and_their_commands() -> None:
    node = Node()
    listed = node.ask("HELLO 3")[b"modules"]
    assert node.ask("MODULE LIST") == listed
    assert [each[b"name"].decode() for each in listed] == [module.name for module in MODULES]
    assert b"bf.add" in node.ask("COMMAND LIST FILTERBY MODULE bf")
    assert {spec.name for spec in MODULE_TYPES.values()} == SAMPLES.keys()


LAZY = """
import re, sys
import node.server
from tests.support.oracle import Ours
ours = Ours()
ours.feed(b"SET a b\\r\\nCOMMAND\\r\\nHELLO\\r\\nSCAN 0 TYPE bloomfltr\\r\\n")
print([name for name in sys.modules if re.match(r"numpy|node.engine.(bloom|json|vector|search)", name)])
for payload in sys.argv[1:]:
    print(ours.call(b"RESTORE", b"k", b"0", bytes.fromhex(payload), b"REPLACE").decode())
"""


@pytest.mark.extended
def test_an_engine_imports_a_type_only_when_its_first_value_arrives() -> None:
    payloads = [Node().build(name, 1).ask("DUMP k").hex() for name in SAMPLES]
    output = subprocess.check_output([sys.executable, "-c", LAZY, *payloads], text=True)
    assert output.split() == ["[]", *["+OK"] * len(SAMPLES)]
