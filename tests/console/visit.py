"""A visitor of the console without a browser."""

from __future__ import annotations

import json
import urllib.error
import urllib.request


class Page:
    """What a browser does: it keeps its cookie and the token."""

    def __init__(self, url: str, host: str = "", cluster: str = "") -> None:
        self.url, self.host = url, host
        self.query = f"?cluster={cluster}" if cluster else ""
        self.cookie = self.token = ""

    def ask(self, path: str, body: dict | None = None, status: int = 200, **headers: str) -> dict:
        arguments = {
            "Cookie": self.cookie,
            "X-Token": self.token,
            "Content-Type": "application/json",
            **headers,
        }
        if self.host:
            arguments["Host"] = self.host
        data = None if body is None else json.dumps(body).encode()
        request = urllib.request.Request(f"{self.url}/console/{path}{self.query}", data, arguments)
        try:
            answer = urllib.request.urlopen(request, timeout=20)
        except urllib.error.HTTPError as error:
            answer = error
        with answer:
            parsed = json.load(answer)
        assert answer.status == status, parsed
        self.cookie = (answer.headers.get("Set-Cookie") or self.cookie).partition(";")[0]
        return parsed

    def state(self) -> dict:
        parsed = self.ask("state")
        self.token = parsed["token"]
        return parsed

    def do(self, **what: object) -> str:
        """Asks first, as the page does; what was done."""
        asked = self.ask("act", what)
        assert asked["ask"]
        return self.ask("act", {**what, **asked["pinned"], "sure": True})["done"]

    def member(self, **wanted: object) -> dict:
        return next(each for each in self.state()["members"] if wanted.items() <= each.items())
