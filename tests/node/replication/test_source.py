"""The primary's view of its replicas: each event in each stage, and the lives a replica can lead."""

from collections.abc import Iterator
from itertools import product

import pytest

from node.replication.source import ReplicaAction, ReplicaEvent, Source, SyncStage


def at(stage: SyncStage) -> Source:
    source = Source()
    source.greet(7, "10.0.0.7", 0).stage = stage
    return source


# What has to happen, in words and apart from the table of the product. A blank: a bug of ours.
WANTED = """
              greeting        waiting         sending         settling        online
ASKS_FULL     waiting queue   refuse          refuse          refuse          refuse
ASKS_CONTINUE online stream   refuse          refuse          refuse          refuse
BEGINS                        sending
SENT                                          settling
ACK           -               -               -               online stream   -
OVERRUN       -               -               gone drop       gone drop       gone drop
SILENT        -               -               gone drop       gone drop       gone drop
CLOSED        gone forget     gone forget     gone forget     gone forget     gone forget
"""


def wanted() -> Iterator[tuple[SyncStage, ReplicaEvent, str]]:
    head, *rows = WANTED.strip("\n").splitlines()
    columns = [(head.index(stage.name.lower()), stage) for stage in SyncStage]
    for row in rows:
        for at, stage in columns:
            yield stage, ReplicaEvent[row.split(" ")[0]], row[at : at + 16].strip()


@pytest.mark.parametrize(("stage", "event", "words"), list(wanted()))
def test_every_event_in_every_stage(stage: SyncStage, event: ReplicaEvent, words: str) -> None:
    source = at(stage)
    if not words:
        with pytest.raises(LookupError, match=f"stage {stage.name} cannot see {event.name}"):
            source.happened(7, event)
        return
    action = source.happened(7, event)
    left = [replica.stage.name.lower() for replica in source.replicas.values()] or ["gone"]
    reported = [] if action is ReplicaAction.NOTHING else [action.name.lower()]
    assert " ".join([*(left if left != [stage.name.lower()] else []), *reported] or ["-"]) == words


def test_the_words_name_every_event() -> None:
    assert {(stage, event) for stage, event, _ in wanted()} == set(product(SyncStage, ReplicaEvent))


def test_a_full_sync_from_question_to_stream() -> None:
    source = Source()
    replica = source.greet(7, "10.0.0.7", 0)
    assert list(source.attached()) == []
    assert source.happened(7, ReplicaEvent.ASKS_FULL) is ReplicaAction.QUEUE
    assert source.waiting() == [replica]
    assert replica.stage.label == "wait_bgsave"
    source.happened(7, ReplicaEvent.BEGINS)
    assert (source.waiting(), source.syncing()) == ([], [replica])
    assert source.acknowledged(7, 90, 100) is ReplicaAction.NOTHING  # nothing it could have by now
    assert replica.ack_offset == 0
    source.happened(7, ReplicaEvent.SENT)
    assert replica.stage.label == "send_bulk"
    assert source.acknowledged(7, 500, 200) is ReplicaAction.STREAM
    assert (replica.stage, replica.ack_offset, source.syncing()) == (SyncStage.ONLINE, 500, [])


def test_acknowledgements_never_fall_and_feed_wait() -> None:
    source = at(SyncStage.ONLINE)
    source.acknowledged(7, 500, 1000)
    source.acknowledged(7, 400, 2500)
    assert [source.count_at(offset) for offset in (499, 500, 501)] == [1, 1, 0]
    assert source.replicas[7].lag_s(5600) == 3
    source.replicas[7].stage = SyncStage.SETTLING
    assert source.count_at(500) == 0


def test_silence_counts_from_the_last_sign_of_life() -> None:
    source = at(SyncStage.ONLINE)
    source.greet(8, "10.0.0.8", 0)  # has asked for nothing: not ours to time
    source.moved(7, 5, 1000)
    source.moved(7, 5, 30_000)  # no more than before
    assert source.silent(61_000, 60_000) == []
    assert source.silent(61_001, 60_000) == [7]
    source.replicas[7].plain_sync = True  # reads the stream and is not obliged to speak
    assert source.silent(61_001, 60_000) == []


def test_who_is_behind_is_online_and_has_not_acknowledged_everything() -> None:
    source = Source()
    for number, stage in enumerate(SyncStage):
        source.greet(number, "10.0.0.7", 0).stage = stage
    online = source.replicas[list(SyncStage).index(SyncStage.ONLINE)]
    assert source.behind(1) == [online]
    online.ack_offset = 1
    assert (source.behind(1), source.behind(2)) == ([], [online])
    online.plain_sync = True  # never acknowledges anything
    assert source.behind(2) == []


def test_a_replica_that_waits_for_its_snapshot_is_not_silent() -> None:
    assert at(SyncStage.WAITING).silent(61_000, 60_000) == []
    assert at(SyncStage.SENDING).silent(61_000, 60_000) == [7]
