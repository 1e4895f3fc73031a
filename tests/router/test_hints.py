"""When a router speaks of clients that lose work, when it stops, and how the launcher hears of it."""

import json
from itertools import count
from types import SimpleNamespace

import pytest
import trio

from client.inspection.crossslot import HINT_MARK
from deploy.local.router_hints import LOOK_S, repeat_hints
from node.engine.data.database_layout import DatabaseLayout
from router import redirected_clients
from router.proxy.crossslot import CrossSlotErrors
from router.redirected_clients import FOLLOW_S, QUIET_S, SINGLE_ERRORS_IGNORED, RedirectedClients


class Port:
    def __init__(self):
        self.now_s = 1_000
        self.clients = RedirectedClients(6378, lambda: self.now_s)
        self._ids = count(1)
        self._open = []

    def connect(self, errors=0, library=b"", *, at_proxy=False):
        session = SimpleNamespace(id=next(self._ids), notes=None, library_name=library, at_proxy=at_proxy)
        for _ in range(errors):
            self.clients.on_moved(session)
        self._open.append(session)
        return session

    def warns(self, *still_open):
        for session in self._open:
            if session not in still_open:
                self.clients.on_close(session)
        self._open = list(still_open)
        self.now_s += FOLLOW_S
        self.clients.review()
        return bool(list(self.clients.info_fields(still_open)))


@pytest.fixture
def port(monkeypatch):
    monkeypatch.setattr(redirected_clients, "is_application", lambda session: session.at_proxy)
    return Port()


def test_clients_that_follow_get_no_hint(port, caplog):
    port.connect(1)  # redis-cli -c, which is about to leave
    port.clients.review()
    learner = port.connect(2, b"redis-py")
    port.clients.on_slots_asked(learner)
    port.clients.on_moved(learner)
    assert not port.warns(learner)
    assert caplog.messages == []


@pytest.mark.parametrize(
    ("connections", "errors", "library", "stays"),
    [
        (1, 2, b"", False),
        (1, 1, b"redis-py", False),
        (1, 1, b"", True),
        (SINGLE_ERRORS_IGNORED + 1, 1, b"", False),
    ],
)
def test_a_plain_client_gets_one_hint(port, caplog, connections, errors, library, stays):
    for _ in range(2):
        sessions = [port.connect(errors, library) for _ in range(connections)]
        assert port.warns(*sessions * stays)
        assert len(caplog.messages) == 1


def test_the_warning_ends_when_the_client_has_changed_its_port(port):
    other_application = port.connect(at_proxy=True)
    port.connect(2)
    assert port.warns(other_application, port.connect())
    redirected = port.connect(2)
    port.clients.on_close(port.connect(at_proxy=True))
    assert port.warns(redirected)
    assert not port.warns()

    port.connect(2)  # so that was another client
    assert port.warns(port.connect(at_proxy=True))
    port.now_s += QUIET_S
    assert not port.warns()


def test_each_database_keeps_its_remedy_until_it_is_whole(caplog):
    errors = CrossSlotErrors()
    for database in (0, 1, 0):
        errors.record("eval", "client", database, DatabaseLayout.parse(16, "0 1"))
    assert len(caplog.messages) == 2

    def remedy(spread):
        return dict(errors.info_fields(DatabaseLayout.parse(16, spread))).get("grapevine_crossslot_remedy")

    assert remedy("0 1").endswith("grapevine database whole 0")
    assert remedy("1").endswith("grapevine database whole 1")
    assert remedy("2") is None


async def test_the_launcher_reads_each_new_hint_once(tmp_path, nursery, autojump_clock):
    log, notes = tmp_path / "node.log", []
    log.write_text(f"{HINT_MARK}of an earlier start\n")
    for each in (log, tmp_path / "missing.log"):
        nursery.start_soon(repeat_hints, each, SimpleNamespace(note=notes.append))
    await trio.sleep(2 * LOOK_S)

    with log.open("a") as file:
        print("another line", json.dumps({"message": f"{HINT_MARK}one"}), sep="\n", file=file)
    await trio.sleep(3 * LOOK_S)
    assert notes == ["warning: one"]

    log.write_text(f"{HINT_MARK}after a rotation\n")
    await trio.sleep(2 * LOOK_S)
    assert notes == ["warning: one", "warning: after a rotation"]
