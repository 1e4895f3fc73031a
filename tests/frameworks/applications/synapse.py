"""Synapse from PyPI, on Debian's PostgreSQL. A worker hears of the main process's messages through Redis."""

import json
from pathlib import Path
from typing import Final
from urllib.parse import quote

from tests.frameworks.applications.application import NOT_AS_ROOT, PASSWORD, Application

MAIN_PORT, WORKER_PORT, DATABASE_PORT = 8008, 8009, 5432
API: Final = "/_matrix/client/v3"
MESSAGES_MAX: Final = 10_000


def _listeners(port: int) -> list[dict[str, object]]:
    resources = [{"names": ["client", "replication"]}]
    return [{"port": port, "bind_addresses": ["127.0.0.1"], "type": "http", "resources": resources}]


MAIN: Final = {
    "redis": {"enabled": True},
    "server_name": "localhost",
    "report_stats": False,
    "trusted_key_servers": [],
    "macaroon_secret_key": PASSWORD,
    "listeners": _listeners(MAIN_PORT),
    "instance_map": {"main": {"host": "127.0.0.1", "port": MAIN_PORT}},
    "database": {"name": "psycopg2", "args": {"host": "127.0.0.1", "user": "postgres"}},
    "enable_registration": True,
    "enable_registration_without_verification": True,
    "rc_message": {"per_second": MESSAGES_MAX, "burst_count": MESSAGES_MAX},
    "filter_timeline_limit": MESSAGES_MAX,
    "caches": {"sync_response_cache_duration": 0},
}
WORKER: Final = {
    "worker_app": "synapse.app.generic_worker",
    "worker_name": "sync",
    "worker_listeners": _listeners(WORKER_PORT),
}


class Synapse(Application):
    unit = "messages delivered"

    def start(self) -> None:
        postgres = max(Path("/usr/lib/postgresql").glob("*/bin"))
        self.run(*NOT_AS_ROOT, postgres / "initdb", "-U", "postgres", "-E", "UTF8", "--locale=C", "-N", "db")
        self.serve(DATABASE_PORT, *NOT_AS_ROOT, postgres / "postgres", "-F", "-D", "db", "-k", self.home)

        (self.home / "main.yaml").write_text(json.dumps(MAIN))
        (self.home / "worker.yaml").write_text(json.dumps(WORKER))
        programs = self.installed / "venv/bin"
        self.serve(MAIN_PORT, programs / "synapse_homeserver", "-c", "main.yaml")
        self.serve(WORKER_PORT, programs / "synapse_worker", "-c", "main.yaml", "-c", "worker.yaml")

        user = {"username": "ann", "password": PASSWORD, "auth": {"type": "m.login.dummy"}}
        token = self.request(MAIN_PORT, f"{API}/register", user)["access_token"]
        self.headers["Authorization"] = f"Bearer {token}"
        self._room = self.request(MAIN_PORT, f"{API}/createRoom", {})["room_id"]

    def submit(self, name: str) -> None:
        message = {"msgtype": "m.text", "body": name}
        self.request(MAIN_PORT, f"{API}/rooms/{self._room}/send/m.room.message", message)

    def count_done(self, names: set[str]) -> int:
        everything = quote(json.dumps({"room": {"timeline": {"limit": MESSAGES_MAX}}}))
        rooms = self.request(WORKER_PORT, f"{API}/sync?filter={everything}").get("rooms", {}).get("join", {})
        events = [event for room in rooms.values() for event in room["timeline"]["events"]]
        return len(names & {event["content"].get("body") for event in events})
