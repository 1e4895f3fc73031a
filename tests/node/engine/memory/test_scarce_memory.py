"""When the system gives no more memory: what can't have any stays as it is."""

from __future__ import annotations

import subprocess
import sys
from typing import Final

import pytest

from node.engine.data.keyspace import Keyspace

# A process of its own, for the limit is its for good. Entries are written in turn, so that no arena
# runs empty. Every run of lines but one of 208 is taken when the directory of {t} comes to 1,019 entries,
# which want 208 lines. One of its segments came to be nearly empty when there was none; the other one is
# still too full to be made shorter.
SHRINKING: Final = """
import resource
from node.engine.data.audit import audit
from node.engine.memory.hashing import key_slot, keyed_hash
from node.engine.data.keyspace import Keyspace

HASH_KEY = bytes(16)
keyspace = Keyspace(cluster=True, databases=1, hash_key=HASH_KEY, clock_ms=1)
shrinking = [b"{t}%d" % number for number in range(4_000)]
left = [name for name in shrinking if keyed_hash(HASH_KEY, name) >> 63 == 0]
right = [name for name in shrinking if keyed_hash(HASH_KEY, name) >> 63 == 1]
large = [(b"{large}%d" % number, bytes(7_900)) for number in range(2_000)]
tags = list({key_slot(b"%d" % number): b"{%d}" % number for number in range(30_000)}.values())
donors, first = tags[:4_000], tags[4_000:8_000]
second = [tag + b"x" for tag in first]
for together in zip(shrinking, donors, first):
    for name in together:
        keyspace.set(0, name, b"v")
with open("/proc/self/statm") as statm:
    mapped = int(statm.read().split()[0]) * resource.getpagesize()
resource.setrlimit(resource.RLIMIT_AS, (mapped + (2 << 20), resource.getrlimit(resource.RLIMIT_AS)[1]))
try:
    for name, value in large:
        keyspace.set(0, name, value)
    raise SystemExit("memory never ended")
except MemoryError:
    pass
taken = 0
try:
    for donor, name in zip(donors, second):
        keyspace.delete(0, donor)
        keyspace.set(0, name, b"v")
        taken += 1
    raise SystemExit("lines never ended")
except MemoryError:
    pass
for name in right[4:] + second[taken - 208 : taken] + left:
    assert keyspace.delete(0, name)
assert keyspace.slot_size(0, key_slot(b"t")) == 4
assert all(keyspace.get(0, name) == b"v" for name in first + right[:4])
assert audit(keyspace) == []
"""


SESSION: Final = """
import resource
from node.commands import all_commands
from node.engine.data.audit import audit
from node.engine.requests.engine import Engine
from node.engine.compiled_commands import install_compiled
from node.engine.requests.session import Session

engine = Engine(hash_key=bytes(16), clock_ms=1)
install_compiled(engine.registry)
for spec in all_commands():
    engine.add_command(spec)
session = Session(engine)
large = [(b"large:%d" % number, bytes(7_900)) for number in range(2_000)]


def asked(*lines):
    return [session.feed(line + b"\\r\\n") for line in lines]


def leave(more_bytes):
    with open("/proc/self/statm") as statm:
        mapped = int(statm.read().split()[0]) * resource.getpagesize()
    hard = resource.getrlimit(resource.RLIMIT_AS)[1]
    resource.setrlimit(resource.RLIMIT_AS, (mapped + more_bytes, hard))


def use_up():
    leave(2 << 20)
    try:
        for name, value in large:
            engine.keyspace.set(0, name, value)
        raise SystemExit("memory never ended")
    except MemoryError:
        pass


"""

# There is a block for the beginning of each key, and none for what its first element needs.
ADDING: Final = (
    SESSION
    + """
asked(b"SET a x", b"SET length:7 x", b"XADD stream 1-1 f v", b"BF.ADD filter a")
use_up()
element = b"m" * 300
for line in (
    b"ZADD z 1 " + element[:60], b"GEOADD z 1 1 " + element[:60], b"ZADD z 1 " + element, b"SET t " + element,
    b"SADD s " + element, b"HSET h f " + element, b"RPUSH l " + element, b"XADD x 1-1 f " + element,
    b"BF.RESERVE b 0.01 1000", b"BF.RESERVE b 0.01 10000000",
):
    assert asked(line)[0].startswith(b"-OOM"), line
    assert asked(b"EXISTS " + line.split()[1]) == [b":0\\r\\n"], line
assert audit(engine.keyspace) == []
"""
)

# A vector needs a block of 8 KB, and none is left. The blocks that are taken before it must be given back.
VECTORS: Final = (
    SESSION
    + """
vector = b" VALUES 1900" + b" 1" * 1900
asked(*(b"VADD v%b %d NOQUANT" % (vector, number) for number in range(3)))
use_up()
before = asked(b"VRANGE v - +", b"VGETATTR v 0", b"DBSIZE")
for line in (
    b"VADD v%b e NOQUANT" % vector, b"VADD new%b e NOQUANT" % vector, b"COPY v copy",
    b"VSETATTR v 0 " + b"a" * 7900,
):
    assert asked(line)[0].startswith(b"-OOM"), line[:12]
    assert asked(b"VRANGE v - +", b"VGETATTR v 0", b"DBSIZE") == before, line[:12]
    assert audit(engine.keyspace) == [], line[:12]
"""
)

# Each of these would make a run shorter, and there is no block of that size.
TAKING_OUT: Final = (
    SESSION
    + """
element = b"v" * 60
asked(
    b"HSET h " + b" ".join(b"%d %b" % (number, element) for number in range(12)),
    b"SADD s " + b" ".join(b"%d:%b" % (number, element) for number in range(11)),
    b"ZADD z " + b" ".join(b"0.5 %d:%b" % (number, element) for number in range(9)),
    b"RPUSH l " + b" ".join(b"%d:%b" % (number, element) for number in range(7)),
)
use_up()
looks = (b"HGETALL h", b"SMEMBERS s", b"ZRANGE z 0 -1 WITHSCORES", b"LRANGE l 0 -1")
before = asked(*looks)
for line in (
    b"HDEL h 3", b"HSET h 3 short", b"SREM s 3:" + element, b"ZREM z 3:" + element, b"ZADD z 1 3:" + element,
    b"ZADD z 0 7:" + element, b"ZPOPMIN z", b"LREM l 1 3:" + element, b"LSET l 3 short", b"LPOP l", b"RPOP l",
):
    assert asked(line)[0].startswith(b"-OOM"), line
    assert asked(*looks) == before, line
    assert audit(engine.keyspace) == [], line
"""
)

PUMP: Final = (
    SESSION
    + """
import socket
from node.engine.sockets.pump import Pump

told = []
engine.on_python_error = told.append
pump = Pump(engine)


def connect():
    ours, theirs = socket.socketpair()
    ours.setblocking(False)
    theirs.setblocking(False)
    pump.adopt(ours.detach(), Session(engine))
    return theirs


"""
)

# A value that is received where it will stay, and a command of which every part is short.
SENDING: Final = (
    PUMP
    + """
other = connect()
zeros = bytes(1 << 20)
words = (b"$1000\\r\\n" + bytes(1000) + b"\\r\\n") * 1000
leave(48 << 20)
for head, rest in (
    (b"*3\\r\\n$3\\r\\nSET\\r\\n$1\\r\\nk\\r\\n$400000000\\r\\n", zeros),
    (b"*400000\\r\\n", words),
):
    client = connect()
    piece = head
    sent = 0
    try:
        while sent < 400_000_000:
            try:
                size = client.send(piece)
                sent += size
                piece = piece[size:] or rest
            except BlockingIOError:
                pump.run(1000, 0)
        raise SystemExit("memory never ended")
    except (BrokenPipeError, ConnectionResetError):
        pass
    assert len(pump.sessions) == 1
    assert isinstance(told.pop(), MemoryError) and told == []
    other.sendall(b"SET k v\\r\\nGET k\\r\\n")
    while pump.run(1000, 0):
        pass
    assert other.recv(100) == b"+OK\\r\\n$1\\r\\nv\\r\\n"
    assert engine.keyspace.memory()["loose_bytes"] == 0
    assert audit(engine.keyspace) == []
"""
)

# What is left of a long reply would be moved to a smaller buffer.
READING: Final = (
    PUMP
    + """
client = connect()
client.sendall(b"SET k " + bytes(b"v" * 10_000) + b"\\r\\n")
while pump.run(1000, 0):
    pass
assert client.recv(100) == b"+OK\\r\\n"
client.sendall(b"*6001\\r\\n$4\\r\\nMGET\\r\\n" + b"$1\\r\\nk\\r\\n" * 6_000)
while pump.run(1000, 0):
    pass
leave(2 << 20)
left = len(b"*6000\\r\\n") + 6_000 * len(b"$10000\\r\\n" + b"v" * 10_000 + b"\\r\\n")
while left:
    try:
        piece = client.recv(65536)
        assert piece
        left -= len(piece)
    except BlockingIOError:
        pump.run(1000, 0)
assert told == []
"""
)

# There is a block for the beginning of a set, and for some of its members, but not for all of them.
HALF_WAY: Final = (
    SESSION
    + """
engine.effects.activate()
asked(b"SADD s 1", b"SET t x")
use_up()
reached = engine.effects.offset
element = b"m" * 300
assert asked(b"APPEND t " + element)[0].startswith(b"-OOM")
assert engine.effects.can_continue_from(reached)  # that changed nothing
many = b"2 " + element  # the first member still fits into the entry
replies = asked(b"MULTI", b"SADD s " + many, b"SET u " + element, b"PING", b"EXEC")
oom = b"-OOM out of memory while running '%b'\\r\\n"
assert replies[-1] == b"*3\\r\\n" + oom % b"sadd" + oom % b"set" + b"+PONG\\r\\n", replies
assert asked(b"SCARD s") != [b":1\\r\\n"]
assert not engine.effects.can_continue_from(reached)
assert audit(engine.keyspace) == []
"""
)

# Every second member moves to the end of the index, which takes new leaves until there is no block for one.
RESCORING: Final = (
    SESSION
    + """
for number in range(20_000):
    asked(b"ZADD z %d m%d" % (number, number))
use_up()
for number in range(0, 20_000, 2):
    if asked(b"ZINCRBY z 30000 m%d" % number)[0].startswith(b"-OOM"):
        break
else:
    raise SystemExit("leaves never ended")
assert asked(b"ZCARD z", b"ZCOUNT z %d %d" % (number, number)) == [b":20000\\r\\n", b":1\\r\\n"]
assert audit(engine.keyspace) == []
"""
)

# There is no block for a key with the target's long name.
MOVING: Final = (
    SESSION
    + """
asked(b"SADD s a", b"RPUSH l a", b"XADD x 1-1 f v", b"SETBIT bits 8000000 1")
use_up()
for line in (b"SMOVE s %b a", b"LMOVE l %b LEFT LEFT", b"RENAME s %b", b"RENAME x %b", b"RENAME bits %b"):
    assert asked(line % (b"t" * 600))[0].startswith(b"-OOM"), line
    assert asked(b"SCARD s", b"LLEN l", b"XLEN x", b"BITCOUNT bits") == [b":1\\r\\n"] * 4, line
assert audit(engine.keyspace) == []
"""
)

# There is a block for the value, and none for its tags.
TAGGING: Final = (
    SESSION
    + """
engine.effects.activate()
asked(b"SET a x", b"SET b x")
use_up()
assert asked(b"SET a y TAGS 8 1 2 3 4 5 6 7 8")[0].startswith(b"-OOM")
reached = engine.effects.offset
assert asked(b"MSETEX 2 a z b z") == [b":1\\r\\n"]
sent = engine.effects.read(reached, 1000)
assert sent.count(b"MULTI") == sent.count(b"EXEC") == 1, sent
"""
)

# There is a block for each value, and none for the tags of one of them.
UNTAGGED: Final = (
    SESSION
    + """
tags = b" ".join(b"%d" % number for number in range(30))
name = b"n" * 40
asked(b"SET source x TAGS 30 " + tags, b"SET %b x" % name, b"SET %b x" % name.upper())
use_up()
assert asked(b"TAG %b %b" % (name, tags))[0].startswith(b"-OOM")
assert asked(b"EXISTS " + name) == [b":1\\r\\n"]
for line in (b"SET %b y TAGS 30 %b" % (name, tags), b"COPY source %b REPLACE" % name):
    assert asked(b"SET %b x" % name) == [b"+OK\\r\\n"]
    assert asked(line)[0].startswith(b"-OOM"), line
    assert asked(b"EXISTS " + name, b"EXISTS source") == [b":0\\r\\n", b":1\\r\\n"], line
assert audit(engine.keyspace) == []
"""
)

# There is a block for the target's entry, and none for its tags.
RENAMING_TAGGED: Final = (
    SESSION
    + """
tags = b" ".join(b"%d" % number for number in range(30))
free, taken = b"f" * 40, b"t" * 40
asked(b"SET small x", b"XADD large 1-1 f v", b"TAG small " + tags, b"TAG large " + tags)
asked(b"SET %b x TAGS 1 other" % taken, b"XADD %b 1-1 f v" % taken.upper())
use_up()
for source in (b"small", b"large"):
    for target in (free, taken):
        assert asked(b"RENAME %b %b" % (source, target))[0].startswith(b"-OOM")
        assert asked(b"EXISTS small large " + taken, b"EXISTS " + free) == [b":3\\r\\n", b":0\\r\\n"]
assert audit(engine.keyspace) == []
"""
)

# There is a block for the target's entry, and no line for its table.
RENAMING_TO_FULL_TABLE: Final = (
    SESSION
    + """
engine = Engine(hash_key=bytes(16), clock_ms=1, cluster=True)
tags = list({engine.keyspace.slot_of(b"%05d" % n): b"{%05d}" % n for n in range(20_000)}.values())
for tag in tags:
    engine.keyspace.set(0, tag, b"12345678")
sources, targets = tags[::2], tags[1::2]
engine.keyspace.set(0, b"{source}", bytes(1 << 20))
use_up()
try:
    for source, target in zip(sources, targets):
        engine.keyspace.rename(0, source, target + b"x")
    raise SystemExit("lines never ended")
except MemoryError:
    pass
try:
    engine.keyspace.rename(0, b"{source}", target + b"x")
except MemoryError as error:
    assert "table" in str(error), error
assert engine.keyspace.exists(0, b"{source}")
assert audit(engine.keyspace) == []
"""
)

# The script runs, and there is no memory for its reply.
MONITORED: Final = (
    SESSION
    + """
from tests.support.oracle import Ours

ours = Ours()
ours.engine.on_python_error = [].append
monitor = ours.connect()
monitor.feed(b"MONITOR\\r\\n")
ours.call(b"EVAL", b"return 1", b"0")
leave(4 << 20)
script = b"local t, s = {}, ('x'):rep(1e4) for i = 1, 3000 do t[i] = s end return t"
assert ours.call(b"EVAL", script, b"0").startswith(b"-OOM")
ours.call(b"GET", b"next")
assert b'"GET" "next"' in monitor.take_output()
"""
)

# SPOP finds no block for the shorter run.
POPPING: Final = (
    SESSION
    + """
engine.effects.activate()
asked(b"SADD s " + b" ".join(b"%d:%b" % (number, b"v" * 60) for number in range(11)))
before = asked(b"SMEMBERS s")
use_up()
reached = engine.effects.offset
for line in (b"SPOP s", b"SPOP s 2", b"SPOP s 5"):
    assert asked(line)[0].startswith(b"-OOM"), line
    assert asked(b"SMEMBERS s") == before, line
    assert not engine.effects.read(reached, 1000), "replicas remove a member"
    assert engine.effects.can_continue_from(reached), "replicas need a full copy"
"""
)

# There is no room for a copy of the intset, or for a word per member.
DRAWING: Final = (
    SESSION
    + """
engine.keyspace.set_collection_limit("set-max-intset-entries", 1_000_000)
for first in range(0, 1_000_000, 1000):
    asked(b"SADD s " + b" ".join(b"%d" % number for number in range(first, first + 1000)))
leave(1 << 20)
for line in (b"SRANDMEMBER s 100", b"SPOP s 100"):
    assert asked(line)[0].startswith(b"*100\\r\\n"), line
assert asked(b"SCARD s") == [b":999900\\r\\n"]
"""
)


def _run(script: str) -> None:
    keyspace = Keyspace(clock_ms=1)
    keyspace.set(0, b"name", b"v")
    if keyspace.memory()["arenas"] == 0:
        pytest.skip("the sanitizers' build has no arenas that could be full")
    done = subprocess.run(
        [sys.executable, "-c", script], capture_output=True, text=True, timeout=20, check=False
    )
    assert (done.returncode, done.stderr) == (0, "")


@pytest.mark.extended
def test_a_table_that_cannot_give_up_its_directory_keeps_it() -> None:
    _run(SHRINKING)


@pytest.mark.extended
def test_no_collection_without_elements_is_left_when_the_first_finds_no_memory() -> None:
    _run(ADDING)


@pytest.mark.extended
def test_what_cannot_be_made_shorter_for_lack_of_memory_stays_whole() -> None:
    _run(TAKING_OUT)


@pytest.mark.extended
def test_a_client_that_sends_more_than_there_is_memory_for_goes_alone() -> None:
    _run(SENDING)


@pytest.mark.extended
def test_a_client_reads_its_long_reply_where_there_is_no_memory_to_move_it() -> None:
    _run(READING)


@pytest.mark.extended
def test_what_was_done_before_memory_ended_makes_replicas_take_a_full_copy() -> None:
    _run(HALF_WAY)


@pytest.mark.extended
def test_a_vector_set_stays_whole_when_a_write_finds_no_memory() -> None:
    _run(VECTORS)


@pytest.mark.extended
def test_a_member_keeps_its_score_when_a_new_one_finds_no_memory() -> None:
    _run(RESCORING)


@pytest.mark.extended
def test_an_element_stays_in_its_source_when_the_target_finds_no_memory() -> None:
    _run(MOVING)


@pytest.mark.extended
def test_a_command_that_finds_no_memory_leaves_no_transaction_of_effects_open() -> None:
    _run(TAGGING)


@pytest.mark.extended
def test_no_new_value_stays_without_its_tags() -> None:
    _run(UNTAGGED)


@pytest.mark.extended
def test_replicas_do_not_apply_the_effect_of_a_change_that_found_no_memory() -> None:
    _run(POPPING)


@pytest.mark.extended
def test_a_few_members_of_a_long_intset_need_little_memory() -> None:
    _run(DRAWING)


@pytest.mark.slow
@pytest.mark.parametrize("script", [RENAMING_TAGGED, RENAMING_TO_FULL_TABLE], ids=["tags", "table"])
@pytest.mark.extended
def test_a_rename_that_finds_no_memory_changes_nothing(script: str) -> None:
    _run(script)


@pytest.mark.extended
def test_a_monitor_sees_the_command_after_a_script_that_found_no_memory() -> None:
    _run(MONITORED)
