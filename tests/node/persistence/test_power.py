"""What is left of a log when the power goes: a file layer forgets all that was not flushed."""

from __future__ import annotations

import shutil
import time
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager
from pathlib import Path

import pytest

from bench.harness.writer import Writer
from tests.node.persistence.parts import Lasting
from tests.support.power_switch import PowerSwitch
from tests.support.waiting import wait_until

pytestmark = [pytest.mark.slow, pytest.mark.skipif(shutil.which("cc") is None, reason="no C compiler")]


@contextmanager
def counting(server: Lasting, key: bytes) -> Iterator[Writer]:
    """Increments the key until the server is killed."""

    def increment(_number: int) -> None:
        if wire.call(b"INCR", key)[:1] != b":":
            raise ConnectionError

    with server.wire() as wire, Writer(increment, ends_on=(OSError, IndexError)) as writer:
        yield writer


@pytest.mark.parametrize(("policy", "lost_s"), [("always", 0.0), ("everysec", 2.0)])
@pytest.mark.long
@pytest.mark.alone
def test_a_loss_of_power_takes_no_more_than_was_promised(tmp_path: Path, policy: str, lost_s: float) -> None:
    with PowerSwitch(tmp_path) as power:
        server = Lasting(tmp_path / "data", "appendonly=yes", f"appendfsync={policy}")
        server.environment = power.environment()
        with server:
            counts = dict.fromkeys((b"a", b"b", b"c"), 0)
            for life in range(3):
                server.start()
                for key, count in counts.items():
                    assert int(str(server.call(b"INCRBY", key, b"0"))) == count, server.log
                with ExitStack() as stack:
                    writers = {key: stack.enter_context(counting(server, key)) for key in counts}
                    wait_until(lambda writers=writers: min(each.count for each in writers.values()) > 200)
                    if life == 1:
                        server.call(b"BGREWRITEAOF")
                    time.sleep(0.7)
                    ended = time.monotonic()
                    server.kill()
                power.cut(server.directory)
                server.start()
                for key, writer in writers.items():
                    there = int(str(server.call(b"INCRBY", key, b"0"))) - counts[key]
                    missing = writer.acknowledged_s[there:]
                    assert not missing or ended - missing[0] < lost_s, server.log
                    counts[key] += there
                server.kill()


@pytest.mark.extended
def test_a_confirmed_snapshot_outlives_a_loss_of_power(tmp_path: Path) -> None:
    with PowerSwitch(tmp_path) as power, Lasting(tmp_path / "data") as server:
        server.environment = power.environment()
        server.start()
        server.call(b"SET", b"k", b"saved")
        server.call(b"SAVE")
        server.kill()
        power.cut(server.directory)
        assert server.start().call(b"GET", b"k") == b"saved"
