"""A node's engine behind a real socket, whose pump the test turns by hand."""

import socket
import struct
from contextlib import ExitStack

from node.engine.requests.rate_limits import set_rate_limit
from node.engine.sockets.pump import Pump
from tests.support.oracle import Ours
from tests.support.waiting import wait_until


class Node(ExitStack):
    def __init__(self):
        super().__init__()
        self.ours = Ours()
        self.engine, self.pump = self.ours.engine, Pump(self.ours.engine)
        self.listener = self.enter_context(socket.create_server(("127.0.0.1", 0)))
        self.listener.setblocking(False)
        self.pump.listen(self.listener.fileno())
        self.callback(self.pump.close_all)

    def run(self):
        while self.pump.run(2_000, 0):
            pass
        self.pump.tick()

    def send_and_close(self, lines, *, resets=False):
        with socket.create_connection(self.listener.getsockname()) as client:
            client.setsockopt(socket.SOL_SOCKET, socket.SO_LINGER, struct.pack("ii", resets, 0))
            client.sendall(lines.replace("|", "\r\n").encode() + b"\r\n")
            self.run()
        self.run()

    def finish(self):
        wait_until(lambda: self.run() or not self.pump.sessions)
        set_rate_limit(self.engine, self.engine.default_user, 0)
