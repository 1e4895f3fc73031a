"""The parts of following that do no I/O."""

import contextlib
import random

import pytest

from client.topology import Address
from foundation.slots import slot_of
from gossip.follow_setting import FollowSetting
from gossip.topology import ShardView
from node.commands import commands_by_name
from node.engine.requests.followed_stream import CannotFollow
from node.follow.credentials import seal, unseal
from node.follow.frames import FRAME_BYTES, FrameReader, FrameWriter
from node.follow.positions import Copied, LastCheckpoint, Positions
from node.follow.slot_set import ALL_SLOTS
from node.follow.source_map import Report, SourceMap, read_report
from node.follow.stream_rules import FollowedStream
from tests.fuzz.grammar import decode, encode
from tests.fuzz.mutation import mutate
from tests.support.oracle import Ours

ENGINE = Ours().engine
A, B = 1 << slot_of(b"a"), 1 << slot_of(b"b")


def stream_of(slots: int) -> FollowedStream:
    return FollowedStream(ENGINE, Report(slots=ALL_SLOTS, hidden_from=20), slots, lambda: A | B, 0, 0)


def filtered(stream: FollowedStream, text: str) -> str:
    """Commands are separated by semicolons, and arrive byte by byte."""
    output = b""
    for byte in encode([line.encode().split() for line in text.split(";")]):
        stream.filter.feed(bytes([byte]))
        stream.filter.advance(1 << 60)
        output += stream.filter.take()
    return ";".join(b" ".join(words).decode() for words in decode(output) or []).removeprefix("SELECT 0;")


@pytest.mark.parametrize(
    ("sent", "applied"),
    [
        ("SET a 1;SET b 1;PING;PUBLISH a 1;REPLCONF GETACK *", "SET a 1"),
        ("MULTI;INCR b;EXEC;MULTI;INCR a;INCR b;EXEC;MULTI;INCR a", "MULTI;INCR a;EXEC"),
        ("MSET b 1 a 2;UNLINK a b", "MULTI;SET a 2;EXEC;MULTI;UNLINK a;EXEC"),
        ("JSON.MSET a $ [1] b $ 2 a $[0] 3", "JSON.MSET a $ [1] a $[0] 3"),
        ("MSETEX 2 b 1 a 2 PXAT 9", "MSETEX 1 a 2 PXAT 9"),
        ("MSETEX 2 b 1 a 2 KEEPTTL", "MSETEX 1 a 2 KEEPTTL"),
        ("COPY a b;ZUNIONSTORE b 1 a;XGROUP DESTROY a g;XGROUP DESTROY b g", "XGROUP DESTROY a g"),
        ("SELECT 20;SET a 1;SELECT 2;SET a 2", "SELECT 2;SET a 2"),
        ("INCR a;REPLCONF SLOTS migrating 15495 x;DEL a", "INCR a"),
        ("TRIMSLOTS RANGES 1 15000 16000;DEL a", ""),
    ],
)
def test_only_whole_writes_to_our_slots_are_applied(sent: str, applied: str) -> None:
    assert filtered(stream_of(A), sent) == applied


@pytest.mark.parametrize(
    "sent", ["COPY b a", "SORT a BY w* STORE a", "FLUSHALL", "TS.ADD a 1 1", "SELECT 17;DEL a"]
)
def test_a_write_that_cannot_be_copied_ends_the_stream(sent: str) -> None:
    with pytest.raises(CannotFollow):
        filtered(stream_of(A), sent)


def test_a_source_cannot_run_administrative_commands_here() -> None:
    for name, spec in commands_by_name().items():
        if "admin" in spec.flags:
            words = [*name.split("|"), *"a" * 9][: abs(spec.arity)]
            with contextlib.suppress(CannotFollow):
                assert filtered(stream_of(ALL_SLOTS), " ".join(words)) == "" or name == "pfdebug"


def test_a_slot_that_is_lost_during_a_transaction_gets_none_of_it() -> None:
    stream = stream_of(A | B)
    assert filtered(stream, "MULTI;INCR a;INCR b") == ""
    stream.drop(B)
    assert filtered(stream, "INCR b;EXEC") == "MULTI;INCR a;EXEC"


def test_a_checkpoint_is_resumed_only_with_unchanged_data_and_source() -> None:
    positions, last = Positions(3), LastCheckpoint()
    for slots, offset in ((A | B, 5), (A, 7), (A, 9)):
        positions.record(Copied(slots, "h", "host:1", offset, 0, offset))
        last.note(positions.checkpoint(with_layout=False), changes=40)
    assert last.positions(3, 40).resumable(A, ["h"]).offset == 9
    assert last.positions(3, 40).resumable(B, ["h"]) is None
    assert last.positions(3, 41).resumable(A, ["h"]) is None
    assert last.positions(4, 40).groups == []


def test_the_higher_epoch_wins_a_slot_and_a_silent_owner_keeps_the_rest() -> None:
    old, new = Address("old", 1), Address("new", 1)
    source = SourceMap([old])
    source.note(old, Report(slots=A | B, epoch=1))
    source.note(new, Report(slots=B, epoch=2))
    for now_ms, supplied in ((0, A | B), (60_000, 0)):
        source.assign(ALL_SLOTS, (), now_ms)
        assert (source.owners, source.supplied(now_ms)) == ({old: A, new: B}, supplied)


def test_older_members_take_the_setting_for_an_empty_shard() -> None:
    setting = FollowSetting("following", 1, seeds=("host:1",), sealed_password=seal(b"pw", "ours"))
    assert ShardView.from_data("follow", setting.to_data()) == ShardView("follow")
    assert unseal(FollowSetting.from_data(setting.to_data()).sealed_password, "ours") == b"pw"
    with pytest.raises(ValueError, match="another masterauth"):
        unseal(setting.sealed_password, "other")


def test_frames_and_node_lists_are_read_or_refused_whatever_the_damage() -> None:
    chance, writer, reader = random.Random(1), FrameWriter(compress=True), FrameReader()
    pieces = [b"a" * FRAME_BYTES, chance.randbytes(2000), b"", *[b"text" * 9] * 20]
    frames = b"".join(map(writer.frame, pieces))
    reader.feed(frames)
    assert b"".join(iter(reader.take, b"")) == b"".join(pieces)
    nodes = b"i h:1@2,name myself,master - 0 0 3 connected 0-5 9 [4->-j]\nj :2@3 master - 0 0 4 connected 7"
    info = {"role": "master", "master_replid": "a" * 40}
    assert read_report(info, nodes.decode(), Address("h", 1)).slots == 0b1000101111
    for _ in range(500):
        reader = FrameReader()
        reader.feed(mutate(chance, frames, frames, [b"z"]))
        with contextlib.suppress(OSError):
            assert len(reader.take()) <= 3 * FRAME_BYTES
        with contextlib.suppress(ValueError):
            damaged = mutate(chance, nodes, nodes, [b"-", b" "]).decode("latin-1")
            assert 0 <= read_report(info, damaged, Address("h", 1)).slots <= ALL_SLOTS


@pytest.mark.parametrize(("shard_epochs", "owner"), [((1, 2), "new"), (None, "old")])
def test_primaries_are_ranked_by_their_shards_epoch_if_they_tell_it(shard_epochs, owner: str) -> None:
    """Since 0.13, CLUSTER NODES adds the version of the slot map. Redis has only that epoch."""
    source = SourceMap([])
    for at, (host, shown) in enumerate((("old", 6), ("new", 2))):
        info = {"role": "master", "master_replid": "a" * 40}
        if shard_epochs:
            info["grapevine_shard_epoch"] = str(shard_epochs[at])
        nodes = f"{host} {host}:1@2 myself,master - 0 0 {shown} connected 0-16383"
        source.note(Address(host, 1), read_report(info, nodes, Address(host, 1)))

    source.assign(ALL_SLOTS, (), 0)
    assert source.owners == {Address(owner, 1): ALL_SLOTS}
