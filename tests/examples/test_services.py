"""Examples that need no database: a board, a limiter, a queue, a chat, the sessions of two frameworks."""

from __future__ import annotations

import random
import sqlite3
import subprocess
import sys
import threading
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing
from pathlib import Path

import cache
import pytest
from cache import Cache, Client
from chat import Room
from jobs import Jobs
from leaderboard import Leaderboard
from rate_limiter import RateLimiter

from tests.support.waiting import wait_until

pytestmark = pytest.mark.slow

EXAMPLES = Path(cache.__file__).parent


@pytest.mark.extended
def test_a_leaderboard_ranks_as_a_database_does(client: Client) -> None:
    rng = random.Random(1)
    board = Leaderboard(client, "test")
    with closing(sqlite3.connect(":memory:")) as database:
        database.execute("CREATE TABLE points (player TEXT, points INTEGER)")
        for _ in range(500):
            player, points = f"player {rng.randrange(50)}", rng.randrange(-10, 100)
            board.add(player, points)
            database.execute("INSERT INTO points VALUES (?, ?)", (player, points))
        rows = database.execute(
            "SELECT row_number() OVER (ORDER BY sum(points) DESC, player DESC), player, sum(points) "
            "FROM points GROUP BY player ORDER BY 1"
        ).fetchall()
    assert board.top(100) == rows
    assert board.top(3) == rows[:3]
    for at in (0, 1, 25, len(rows) - 1):
        assert board.around(rows[at][1]) == rows[max(0, at - 2) : at + 3]
    assert board.around("nobody") == []


def test_a_rate_limiter_counts_for_all_servers(client: Client) -> None:
    limiters = [RateLimiter(client, "test", limit=20, period_s=1_000) for _ in range(4)]

    def ask(number: int) -> float:
        return limiters[number % 4].wait_s("ada")

    with ThreadPoolExecutor(8) as threads:
        waits = list(threads.map(ask, range(100)))
    assert waits.count(0) == 20
    assert all(40 < wait <= 50 for wait in waits if wait)
    assert limiters[0].wait_s("bob") == 0
    quick = RateLimiter(client, "quick", limit=2, period_s=0.2)
    assert (quick.wait_s("ada"), quick.wait_s("ada")) == (0, 0)
    wait_until(lambda: quick.wait_s("ada") == 0, "a share of the period has gone by")


def test_jobs_are_tried_again_and_in_the_end_put_aside(client: Client) -> None:
    jobs = Jobs(client, "test", retry_after_s=0.001, attempts_max=3)
    assert Jobs(client, "test").waiting() == 0  # who comes second joins
    for name in ("good", "slow to start", "bad"):
        jobs.put(name=name)
    tries: dict[str, int] = {}

    def do(_job_id: str, job: dict[str, str]) -> None:
        tries[job["name"]] = tries.get(job["name"], 0) + 1
        if job["name"] == "bad" or (job["name"] == "slow to start" and tries[job["name"]] < 3):
            raise ZeroDivisionError

    while jobs.waiting():
        jobs.work("worker", do)
    assert tries == {"good": 1, "slow to start": 3, "bad": 3}
    assert jobs.failed() == [{"name": "bad"}]


def test_a_slow_worker_may_finish_a_job_that_was_just_claimed(
    client: Client, monkeypatch: pytest.MonkeyPatch
) -> None:
    jobs = Jobs(client, "test", retry_after_s=0)
    job_id, claim = jobs.put(name="slow"), client.xautoclaim
    assert jobs._take("slow worker")

    def claim_and_finish(*args: object, **named: object) -> object:
        claimed = claim(*args, **named)
        jobs._finish(job_id)
        jobs.put(name="next")
        return claimed

    monkeypatch.setattr(client, "xautoclaim", claim_and_finish)
    done = []
    jobs.work("other worker", lambda _, job: done.append(job))
    assert (done, jobs.failed()) == ([{"name": "next"}], [])


def test_a_job_outlives_its_worker(client: Client, url: str) -> None:
    del url  # in the environment
    jobs = Jobs(client, "test", retry_after_s=0.05)
    jobs.put(name="heavy")
    begin = (
        f"import sys; sys.path.insert(0, {str(EXAMPLES)!r})\n"
        "import os; from cache import connect; from jobs import Jobs\n"
        "Jobs(connect(socket_timeout=30), 'test', retry_after_s=60).work('first', lambda *_: os._exit(3))"
    )
    assert subprocess.run([sys.executable, "-c", begin], timeout=60, check=False).returncode == 3
    done = []
    wait_until(lambda: jobs.work("second", lambda _id, job: done.append(job)), "somebody else does it")
    assert (done, jobs.waiting()) == ([{"name": "heavy"}], 0)


def test_who_enters_a_chat_misses_nothing_and_hears_nothing_twice(client: Client) -> None:
    room = Room(client, "test", kept=1_000)
    halfway, done = threading.Event(), threading.Event()

    def talk() -> None:
        for number in range(200):
            room.say("ada", str(number))
            if number == 50:
                halfway.set()

    speaker = threading.Thread(target=talk)
    speaker.start()
    assert halfway.wait(20)
    heard = []
    for message in room.listen(done):
        heard.append(message.text)
        if len(heard) == 200:
            done.set()
    speaker.join()
    assert heard == [str(number) for number in range(200)]


def test_flask_keeps_its_sessions_here(client: Client) -> None:
    from flask_sessions import make_app

    app = make_app(Cache(client, strict=True))
    browser, other = app.test_client(), app.test_client()
    assert [browser.get("/").text for _ in range(3)] == ["visit 1\n", "visit 2\n", "visit 3\n"]
    assert other.get("/").text == "visit 1\n"
    assert browser.post("/leave").text == "bye\n"
    assert browser.get_cookie("session") is None
    assert browser.get("/").text == "visit 1\n"
    chosen = app.test_client()
    chosen.set_cookie("session", "mine")
    chosen.get("/")
    assert chosen.get_cookie("session").value != "mine"


@pytest.mark.parametrize(
    ("writes", "meanwhile", "visit"), [(False, "/leave", 1), (True, "/leave", 1), (False, "/", 3)]
)
def test_a_slow_request_of_flask_undoes_no_other(client: Client, writes, meanwhile, visit) -> None:
    from flask import request
    from flask_sessions import make_app

    app = make_app(Cache(client, strict=True))
    browser = app.test_client(use_cookies=False)
    headers = {"Cookie": browser.get("/").headers["Set-Cookie"].partition(";")[0]}
    with app.test_request_context(headers=headers):
        slow = app.session_interface.open_session(app, request)
    slow.accessed, slow.modified = True, writes
    browser.open(meanwhile, method="GET" if meanwhile == "/" else "POST", headers=headers)
    app.session_interface.save_session(app, slow, app.response_class())
    assert browser.get("/", headers=headers).text == f"visit {visit}\n"


def test_django_keeps_its_sessions_here(client: Client) -> None:
    from django.conf import settings

    if not settings.configured:
        settings.configure(SESSION_ENGINE="django_sessions", USE_TZ=True)
    from django.contrib.sessions.backends.base import UpdateError
    from django_sessions import SessionStore, sessions

    sessions.cache_clear()  # `connect()` finds this test's server
    try:
        session = SessionStore()
        session["basket"] = ["apple"]
        session.save()
        key = session.session_key
        again = SessionStore(key)
        assert again["basket"] == ["apple"]
        again.cycle_key()
        assert not SessionStore().exists(key)
        assert SessionStore(again.session_key)["basket"] == ["apple"]
        late = SessionStore(again.session_key)
        late["basket"] = []
        again.flush()
        with pytest.raises(UpdateError):  # it does not come to life again
            late.save()
        chosen = SessionStore("mine" * 8)
        assert "basket" not in chosen
        assert chosen.session_key is None
        chosen.set_expiry(-1)
        chosen.save()
        wait_until(lambda: not chosen.exists(chosen.session_key))
    finally:
        sessions().client.close()
        sessions.cache_clear()
