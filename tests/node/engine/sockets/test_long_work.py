"""Long work of many clients shares one slice of a turn, so a quick request waits for only one of them.

The tests count slices and take no time: a slow machine makes every slice longer, and changes no count.
"""

import select
import socket
import time
from contextlib import ExitStack

import pytest

from client.resp import encode_command
from node.engine.requests.reply import OK
from node.engine.requests.session import Session
from node.engine.sockets.pump import Pump
from tests.support.oracle import Ours
from tests.support.pumps import make
from tests.support.waiting import wait_until

SLICE_S = 0.001  # more than a turn's share for long work
STALL_S = 0.0003  # well below a turn's time for new requests
CROWD = 20


class Clients:
    """A pump that the test turns by hand. `slices` has the session of each slice of long work."""

    def __init__(self, stack):
        self.stack, self.slices, self.during_slice = stack, [], lambda: None
        engine = Ours().engine
        engine.add_command(make("quick", 1, lambda _session, _args: OK))
        engine.add_command(make("long", 1, self._work))
        engine.add_command(make("steps", 1, lambda session, _: session.reply_in_steps(self._steps(session))))
        self.pump = Pump(engine)
        stack.callback(self.pump.close_all)
        wait_until(self.pump.measure_ticks)

    def _work(self, session, _args=()):
        self.slices.append(session)
        self.during_slice()
        end_s = time.monotonic() + SLICE_S
        while time.monotonic() < end_s:
            pass
        return OK

    def _steps(self, session):
        for _ in range(2):
            self._work(session)
            yield
        return self._work(session)

    def connect(self):
        ours, theirs = socket.socketpair()
        ours.setblocking(False)
        theirs.setblocking(False)
        self.pump.adopt(ours.detach(), Session(self.pump.engine))
        return self.stack.enter_context(theirs)

    def turn(self):
        self.pump.run(0, 0)

    def is_stalled_in_turn(self):
        """Runs a turn. Returns whether the machine has kept this thread from running meanwhile."""
        away_s = time.monotonic() - time.thread_time()
        self.turn()
        return time.monotonic() - time.thread_time() - away_s > STALL_S

    def finish(self):
        while self.pump.run(0, 0):
            pass

    def slow_crowd(self):
        crowd = [self.connect() for _ in range(CROWD)]
        for each in crowd:
            each.send(encode_command(b"LONG"))
            self.finish()
            assert each.recv(100) == b"+OK\r\n"
        self.slices.clear()
        return crowd


@pytest.fixture
def clients():
    with ExitStack() as stack:
        yield Clients(stack)


@pytest.mark.parametrize(("name", "count", "slices"), [(b"LONG", 1, 1), (b"LONG", 3, 3), (b"STEPS", 1, 3)])
def test_a_quick_request_overtakes_a_crowd_of_slow_clients(name, count, slices):
    def is_checked():
        with ExitStack() as stack:
            clients = Clients(stack)
            crowd, quick = clients.slow_crowd(), clients.connect()
            for each in crowd:
                each.send(encode_command(name) * count)
            clients.turn()
            clients.turn()

            before = len(clients.slices)
            clients.during_slice = lambda: quick.send(encode_command(b"QUICK"))
            if clients.is_stalled_in_turn():
                return False  # the turn's time ran out, so it may leave new requests to the next one
            assert quick.recv(100) == b"+OK\r\n"
            assert len(clients.slices) == before + 1

            clients.during_slice = lambda: None
            clients.finish()
            assert [each.recv(100) for each in crowd] == [b"+OK\r\n" * count] * CROWD
            assert len(clients.slices) == CROWD * slices
            assert len(set(clients.slices[: CROWD + 1])) == CROWD  # they take turns
            return True

    wait_until(is_checked, "a turn in which this thread keeps its core")


def test_a_slow_client_alone_is_served_at_once(clients):
    alone = clients.slow_crowd()[0]
    alone.send(encode_command(b"LONG"))
    clients.turn()
    assert alone.recv(100) == b"+OK\r\n"


def test_a_timeout_that_ends_during_the_last_long_work_is_answered(clients):
    def next_event():
        assert select.select([clients.pump], [], [], 10)[0]

    def outlast_the_timeout():
        if len(clients.slices) == 3 and not select.select([waiter], [], [], 0)[0]:
            next_event()

    waiter, worker = clients.connect(), clients.connect()
    waiter.send(encode_command("BLPOP", "list", "0.1"))
    clients.finish()

    clients.during_slice = outlast_the_timeout
    worker.send(encode_command(b"LONG") * 3)
    clients.finish()
    assert worker.recv(100) == b"+OK\r\n" * 3

    while not select.select([waiter], [], [], 0)[0]:
        next_event()
        clients.finish()
    assert waiter.recv(100) == b"*-1\r\n"


def test_waiting_clients_that_close_their_side_get_their_replies(clients):
    crowd = clients.slow_crowd()
    for each in crowd:
        each.send(encode_command(b"LONG"))
        each.shutdown(socket.SHUT_WR)
    clients.finish()
    assert [(each.recv(100), each.recv(100)) for each in crowd] == [(b"+OK\r\n", b"")] * CROWD
    assert not clients.pump.sessions
