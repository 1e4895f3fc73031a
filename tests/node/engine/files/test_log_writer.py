"""The offsets that the log's writer reports."""

import os
from pathlib import Path

from node.engine.files.log_writer import LogWriter
from node.engine.structures.effects import Effects
from node.snapshots.disk import Files
from tests.support.waiting import wait_until


def test_a_flush_of_an_earlier_stream_does_not_count_for_the_next(tmp_path: Path) -> None:
    effects, wake_fd = Effects(), os.eventfd(0)
    effects.activate()
    writer = LogWriter(wake_fd)
    try:
        writer.set_policy("no", False)
        for offset in (1_000_000, 100):  # a full sync can lower the offset
            writer.let_go(effects)
            effects.reset(offset)
            writer.begin(effects, Files().create(tmp_path / str(offset)), b"a" * 40)
        effects.append(0, [b"SET", b"k", b"v"])
        assert writer.caught_up(effects)
        wait_until(lambda: writer.written == effects.offset)
        assert writer.synced <= 100
    finally:
        writer.end()
        os.close(wake_fd)
