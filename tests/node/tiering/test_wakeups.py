"""The pump notices a finished read at once, whatever else its turn does. There is no beat to help out."""

import select
import socket
from contextlib import ExitStack

from client.resp import encode_command
from node.engine.tiering.disk import Disk
from node.engine.tiering.tier import Tier
from node.tiering.file import open_tier_file
from tests.support.oracle import Ours
from tests.support.tiering import MB, value_of
from tests.support.waiting import wait_until


def is_readable(watched):
    return select.select([watched], [], [], 0)[0]


def test_a_finished_read_is_served_beside_a_woken_client_with_long_work(tmp_path):
    def connect(received):
        outer, inner = socket.socketpair()
        inner.setblocking(False)
        pump.adopt(inner.detach(), ours.connect(), received)
        return stack.enter_context(outer)

    def settles():
        while pump.run(0, 0):
            pass
        return True

    ours, file = Ours(), open_tier_file(tmp_path)
    pump, writer = ours.pump, ours.connect()
    with ExitStack() as stack:
        stack.callback(file.remove)
        stack.callback(pump.close_all)
        disk = Disk(file.fd, align_bytes=file.align_bytes, wake_fd=pump.wake_fd)
        tier = Tier(ours.engine, disk, 64 * MB)
        tier.set_moves_all(True)
        for number in range(8):
            writer.feed(encode_command("SET", number, value_of(number, 20_000)))
        tier.set_moves_all(False)
        wait_until(lambda: not tier.work_some() and settles())
        disk.set_delay(50)
        reader = connect(b"GET 0\r\n")
        settles()
        assert pump.census.count().blocked == 0  # whoever sees a blocked client expects it in its key's queue
        wait_until(lambda: is_readable(pump) or is_readable(reader), "the read ends")
        connect(b"PING\r\n" * 5_000)  # more than one turn executes
        wait_until(lambda: settles() and is_readable(reader), "the reader gets its reply")
