"""Work in proportion to the size of a structure passes checkpoints, so that the node keeps its lease."""

import pytest

from tests.support.engines import answers
from tests.support.halts import Intruders
from tests.support.oracle import Ours


def halts_of(ours: Ours, line: bytes) -> int:
    intruders = Intruders(ours)
    assert intruders.feed(ours.connect(), line + b"\r\n").startswith((b":", b"+OK"))
    ours.pump.close_all()
    return intruders.halt_count


def test_copying_a_list_halts() -> None:
    ours = Ours()
    ours.call(b"RPUSH", b"list", *[bytes(8000)] * 100)
    assert halts_of(ours, b"COPY list copy") >= 100


@pytest.mark.parametrize("consumer", [b"few", b"most"])
def test_deleting_a_consumer_halts(consumer: bytes) -> None:
    ours = Ours()
    ours.pipeline([[b"XADD", b"s", b"*", b"f", b"v"]] * 1200)
    answers(ours, "XGROUP CREATE s g 0|XREADGROUP GROUP g few COUNT 100 STREAMS s >")
    answers(ours, "XREADGROUP GROUP g most STREAMS s >")
    assert halts_of(ours, b"XGROUP DELCONSUMER s g " + consumer) >= 100


def test_forgetting_producers_halts() -> None:
    ours = Ours()
    ours.pipeline([(b"XADD s IDMP %d m * f v" % n).split() for n in range(100)])
    assert halts_of(ours, b"XCFGSET s IDMP-DURATION 7") >= 100


@pytest.mark.parametrize("command", [b"HSET", b"SADD", b"ZADD"])
def test_copying_few_long_members_halts(command: bytes) -> None:
    ours = Ours()
    ours.pipeline([[command, b"k", b"%d" % n, bytes([n]) * 20_000] for n in range(100)])
    assert halts_of(ours, b"COPY k copy") >= 100
