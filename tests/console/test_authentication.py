"""The console's login, sessions and token."""

from __future__ import annotations

import json
import secrets

import pytest
import trio

from client.login import Login
from console.authentication import WRONG_S, Authentication
from console.pages import Console, static_pages
from console.sessions import IDLE_S, SESSIONS_MAX, LoginSessions, is_here, is_ours
from node.monitoring.http import HttpRequest
from tests.support.in_process import HANG_UP, pipeline, start_node, start_scripted

ELSEWHERE = "192.0.2.1"
GOOD = b'{"user": "admin", "password": "right"}'


class Browser:
    """Calls the pages directly. `client` is the address that it seems to come from."""

    def __init__(self, client=ELSEWHERE):
        self.client, self.done = client, []
        self.headers = {"host": "localhost", "content-type": "application/json"}
        authentication = Authentication(self._check, ["Cache.Example.org"])
        self._pages = {name.rpartition("/")[2]: page for name, page in authentication.pages().items()}
        self._pages |= {
            "read": authentication.guard(self._work),
            "change": authentication.guard(self._work, changes=True),
        }

    async def _check(self, login):
        return "" if login == Login("admin", "right") or login == Login("nopass", "") else "wrong"

    async def _work(self, session, arguments):
        self.done.append((session.login, arguments))
        return {"token": session.token}

    async def ask(self, page, body=b"", **headers):
        headers = self.headers | {name.replace("_", "-"): value for name, value in headers.items()}
        answer = await self._pages[page](HttpRequest("POST", "/", "q=1", headers, body, self.client))
        self.received = dict(answer.headers)
        if "Set-Cookie" in self.received:
            self.headers["cookie"] = self.received["Set-Cookie"].partition(";")[0]
        if token := json.loads(answer.body).get("token"):
            self.headers["x-token"] = token
        return answer.status


async def test_another_machine_gets_in_from_login_to_logout():
    browser = Browser()
    assert [await browser.ask(page) for page in ("read", "change")] == [401, 401]
    assert await browser.ask("login", GOOD) == 200
    assert {"HttpOnly", "SameSite=Strict"} <= set(browser.received["Set-Cookie"].split("; "))
    assert await browser.ask("read", b"ignored", host="any.example.org") == 200
    assert browser.done == [(Login("admin", "right"), {"q": "1"})]
    assert "frame-ancestors 'none'" in browser.received["Content-Security-Policy"]
    assert browser.received["Cache-Control"] == "no-store"
    for cookie in (browser.headers["cookie"][:-1], "other" + browser.headers["cookie"], "a,b=c"):
        assert await browser.ask("read", cookie=cookie) == 401
    await browser.ask("logout", x_token="wrong")
    assert await browser.ask("read") == 200
    await browser.ask("logout")
    assert await browser.ask("read") == 401


@pytest.mark.parametrize(
    ("body", "kind", "status"),
    [
        (GOOD.replace(b"right", b"wrong"), "application/json", 401),
        (b'{"user": "nopass"}', "application/json", 401),
        (b"", "application/json", 401),
        (b"{", "application/json", 400),
        (b"[]", "application/json", 400),
        (GOOD, "text/plain", 415),
    ],
)
async def test_a_bad_login_starts_no_session(body, kind, status, autojump_clock):
    browser = Browser()
    assert await browser.ask("login", body, content_type=kind) == status
    assert "cookie" not in browser.headers


async def test_wrong_passwords_are_tried_one_at_a_time_with_a_pause(autojump_clock):
    browser = Browser()
    async with trio.open_nursery() as nursery:
        for _ in range(4):
            nursery.start_soon(browser.ask, "login", b'{"password": "wrong"}')
    assert trio.current_time() == 4 * WRONG_S


async def test_a_change_needs_the_token_of_its_own_session():
    browser = Browser("127.0.0.1")
    assert await browser.ask("change") == 403
    await browser.ask("read")
    assert await browser.ask("change", b'{"a": 2}') == 200
    assert await browser.ask("change", x_token=browser.headers["x-token"][:-1]) == 403
    await browser.ask("login", GOOD)
    assert await browser.ask("change") == 403
    assert browser.done[1:] == [(Login(), {"q": "1", "a": 2})]


async def test_without_a_login_only_our_own_host_names_are_answered():
    browser = Browser("127.0.0.1")
    assert await browser.ask("read", host="cache.example.org:80") == 200
    for host in ("example.org", "localhost.example.org", "127.0.0.1.example.org:80", "a.notlocalhost"):
        assert await browser.ask("read", host=host) == 403
    assert all(map(is_ours, ("[::ffff:127.0.0.1]", "[::1]:80", "a.LOCALHOST.")))
    assert not is_here(f"::ffff:{ELSEWHERE}")


def test_idle_sessions_expire_and_the_least_recently_used_makes_room():
    sessions, login = LoginSessions(secrets.token_hex), Login("admin", "right")
    cookies = [sessions.enter(login, now_s) for now_s in range(SESSIONS_MAX)]
    assert sessions.find(cookies[0], IDLE_S).login == login
    sessions.enter(login, IDLE_S)
    assert [each for each in cookies if sessions.find(each, IDLE_S).login != login] == [cookies[1]]
    assert sessions.find(cookies[0], 2 * IDLE_S + 1).login == Login()


async def test_every_page_except_the_static_ones_is_guarded():
    pages = Console([]).pages()
    guarded = pages.keys() - static_pages().keys() - {"POST /console/login", "POST /console/logout"}
    assert guarded >= {"/console/state", "POST /console/act", "POST /console/run"}
    for name in guarded:
        assert (await pages[name](HttpRequest(client=ELSEWHERE))).status == 401, name
        if name.startswith("POST"):
            assert (await pages[name](HttpRequest(client="127.0.0.1"))).status == 403, name


@pytest.mark.parametrize("other", ['a={"b":1}', "a=b c", "a", "a[b]=c", "path=a", "a=é"])
async def test_the_cookies_of_other_programs_on_the_host_do_not_end_a_session(other):
    browser = Browser()
    await browser.ask("login", GOOD)
    assert await browser.ask("read", cookie=f"{other}; {browser.headers['cookie']}; {other}") == 200


async def test_only_a_refused_guess_proves_that_a_password_was_needed(nursery, tmp_path):
    _, address = await start_node(nursery, tmp_path)
    await pipeline(address, "ACL SETUSER closed on >word +@all", "ACL SETUSER open on nopass +@all")
    broken = await start_scripted(nursery, lambda _: HANG_UP)
    for seed, user in ((address, "closed"), (address, "open"), (broken, "open")):
        assert await Console([seed])._proves(Login(user, "word")) == (user == "closed")
