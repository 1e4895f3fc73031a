"""One client sets up its connection, and logs in as users who lack most commands: at a proxy and at Redis.

Meanwhile users are turned off or get other rules, and the nodes close the router's connections.
"""

from __future__ import annotations

from collections.abc import Callable
from contextlib import ExitStack, closing
from random import Random

from tests.cluster.proxy_differential.state import LATE_S, Peer
from tests.support.protocol import parse_reply

RULES = (
    "~* +get +set", "~* &* +@all -@dangerous", "~* +@read", "~* &* +@all -@connection", "~app:* &app:* +@all",
    "~app:* +@read +@write +@scripting", "%R~* %W~app:* +@all -select +select|3 -client",
    "(~app:* +set +blpop) (~* +get)",
)  # fmt: skip
DATABASES = (0, 2, 3)
KEYS = ("app:{a}", "other:{a}")
STATES = (
    *(f"SELECT {number}" for number in DATABASES * 2), "HELLO 2", "HELLO 3", "CLIENT TRACKING ON",
    "HELLO 3|CLIENT TRACKING ON", "CLIENT TRACKING ON REDIRECT ADMIN", "CLIENT TRACKING OFF",
    "CLIENT NO-TOUCH ON", "CLIENT SETNAME me", "RESET",
)  # fmt: skip
REQUESTS = (
    "GET $", "SET $ 1", "INCR $", "DEL $ $", "MGET $ $", "MSET $ 2 $ 3", "COPY $ $.copy", "HGETALL $.hash",
    "DBSIZE", "KEYS app:???", "FLUSHDB", "BLPOP $.list 0.001", "XREAD BLOCK 1 STREAMS $.stream 0", "PING",
    "WATCH $|MULTI|INCR $|EXEC", "MULTI|GET $|SET $ 4|EXEC", "WATCH $|UNWATCH", "PUBLISH $ x", "ACL WHOAMI",
    "EVAL return(redis.call('incr',KEYS[1])) 1 $", "SCRIPT LOAD return", "CLIENT GETNAME", "INFO keyspace",
)  # fmt: skip
USERS = ("ann", "bob")


class NarrowUsers:
    """
    Args:
        ports: of the proxy and of Redis.
        set_rules: changes a user at all members.
        cut: closes a user's node connections.
    """

    def __init__(
        self,
        seed: int,
        ports: tuple[int, int],
        set_rules: Callable[[str, str], None],
        cut: Callable[[str], None],
    ) -> None:
        self._chance = Random(seed)
        self._ports, self._set_our_rules, self._cut = ports, set_rules, cut
        self._history = [f"seed {seed}"]
        self._user = USERS[0]

    def play(self, rounds: int) -> None:
        """In each round a new connection is set up, logs in, and takes some random steps."""
        with ExitStack() as stack:
            self._admins = [stack.enter_context(closing(Peer(port))) for port in self._ports]
            for admin in self._admins:
                admin("FLUSHALL")
            self._knows_no_touch = self._admins[1]("COMMAND INFO client|no-touch") != [None]
            for user in USERS:
                self._draw_rules(user)

            ways = (self._request, self._set_state, self._log_in, self._disturb)
            for _ in range(rounds):
                with closing(Peer(self._ports[0])) as ours, closing(Peer(self._ports[1])) as theirs:
                    self._clients = ours, theirs
                    self._history.append("a new connection")
                    drawn = self._chance.choices(ways, (12, 2, 1, 2), k=15)
                    for way in (self._set_state, self._set_state, self._log_in, *drawn):
                        way()
                self._compare_data()

    def _ask(self, side: int, line: str) -> object:
        """Of an error, only the code counts. Of a server's description, only the type."""
        if "ADMIN" in line:
            line = line.replace("ADMIN", str(self._admins[side]("CLIENT ID")))
        self._clients[side].send(line)
        try:
            while (frame := self._clients[side].frame(3 * LATE_S)).startswith(b">"):
                pass  # the proxy may invalidate more than Redis
        except ConnectionError:
            return "closed"

        if frame.startswith(b"-"):
            return frame.split()[0]
        return frame[:1] if line.startswith(("HELLO", "INFO")) else (frame[:1], parse_reply(frame)[0])

    def _compare(self, lines: str) -> None:
        for line in lines.split("|"):
            self._history.append(line)
            ours, theirs = self._ask(0, line), self._ask(1, line)
            assert ours == theirs, f"{ours} is not {theirs} after {'; '.join(self._history)}"

    def _compare_data(self) -> None:
        for number in DATABASES:
            ours, theirs = (admin(f"SELECT {number}", f"MGET {' '.join(KEYS)}") for admin in self._admins)
            assert ours == theirs, (number, self._history)

    def _request(self) -> None:
        first, *parts = self._chance.choice(REQUESTS).split("$")
        self._compare(first + "".join(self._chance.choice(KEYS) + part for part in parts))

    def _set_state(self) -> None:
        lines = self._chance.choice(STATES)
        if "NO-TOUCH" not in lines or self._knows_no_touch:
            self._compare(lines)

    def _log_in(self) -> None:
        self._user = self._chance.choice(USERS)
        self._compare(f"{self._chance.choice(('AUTH', 'AUTH', 'HELLO 3 AUTH'))} {self._user} secret")

    def _set_rules(self, user: str, rules: str) -> None:
        self._history.append(f"{user}: {rules}")
        self._set_our_rules(user, rules)
        self._admins[1](f"ACL SETUSER {user} {rules}")

    def _draw_rules(self, user: str) -> None:
        self._set_rules(user, f"reset on >secret {self._chance.choice(RULES)}")

    def _disturb(self) -> None:
        """The read ahead lets a node accept the login. The one behind meets the cut, and is sent again."""
        self._compare(f"GET {KEYS[0]}")
        match self._chance.randrange(4):
            case 0:
                self._set_rules(self._user, self._chance.choice(("off", "off", "resetpass")))
            case 1 | 2:
                self._draw_rules(self._user)

        if self._chance.randrange(2):
            self._history.append("cut")
            self._cut(self._user)
            self._compare(f"GET {KEYS[0]}")
