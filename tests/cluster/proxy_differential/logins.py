"""One RESP3 client logs in as several users while their rules change, through the proxy and at Redis."""

from __future__ import annotations

from contextlib import closing
from typing import TYPE_CHECKING

from tests.cluster.proxy_differential.state import LATE_S, Peer

if TYPE_CHECKING:
    from tests.cluster.proxy_differential.setting import Setting

USERS = ("ann", "bob")  # each has the keys and channels that begin with its name, and those of `both`
NAMES = [f"{owner}{number}" for owner in (*USERS, "both") for number in range(2)]
REVOCABLE = ("multi", "exec", "incr", "watch", "blpop")
END = b"$3\r\nend\r\n"


class Logins:
    """
    Args:
        clients, admins: each a connection to the proxy and one to Redis.
    """

    def __init__(self, setting: Setting, clients: list[Peer], admins: list[Peer]) -> None:
        self._setting, self._chance = setting, setting.chance
        self._clients, self._admins = clients, admins
        self._history: list[str] = []
        self._user = ""

    def play(self, steps: int) -> None:
        for admin in self._admins:
            admin(f"SELECT {self._setting.database}", "FLUSHALL")
        for user in USERS:
            self._set_rules(user, f"reset on ~{user}* ~both* &{user}* &both* +@all")
        for client in self._clients:
            client("HELLO 3", f"SELECT {self._setting.database}")
        self._log_in()
        ways = (self._log_in, self._subscribe, self._subscribe, self._publish, self._transact, self._use_key)
        for way in self._chance.choices(ways, k=steps):
            way()
            ours, theirs = (admin(f"MGET {' '.join(NAMES)}") for admin in self._admins)
            assert ours == theirs, (self._setting, self._history)

    def _set_rules(self, user: str, rules: str) -> None:
        self._history.append(f"{user}: {rules}")
        self._setting.arena.set_rules(user, f"{rules} >secret")
        self._admins[1](f"ACL SETUSER {user} {rules} >secret")

    def _ask(self, client: Peer, line: str) -> list[bytes]:
        """All that the client gets for this request. Of an error, only the code counts."""
        client.send(line, "ECHO end")
        return [each.split()[0] if each.startswith(b"-") else each for each in iter(client.frame, END)]

    def _compare(self, line: str) -> None:
        self._history.append(line)
        ours, theirs = (self._ask(client, line) for client in self._clients)
        assert ours == theirs, (self._setting, ours, theirs, self._history)

    def _log_in(self) -> None:
        self._user = self._chance.choice(USERS)
        self._compare(f"AUTH {self._user} secret")

    def _subscribe(self) -> None:
        verb = self._chance.choice(("SUBSCRIBE", "SUBSCRIBE", "UNSUBSCRIBE"))
        self._compare(f"{verb} {' '.join(self._chance.choices(NAMES, k=self._chance.randint(1, 2)))}")

    def _publish(self) -> None:
        for name in NAMES:
            _, receivers = (admin(f"PUBLISH {name} news") for admin in self._admins)
            if receivers:  # otherwise the next request would find a stray message
                ours, theirs = (client.frame(LATE_S) for client in self._clients)
                assert ours == theirs, (self._setting, self._history)

    def _use_key(self) -> None:
        line = self._chance.choice(("INCR {}", "BLPOP {}.list 0.001", "WATCH {}"))
        self._compare(line.format(self._chance.choice(NAMES)))
        self._compare("UNWATCH")

    def _transact(self) -> None:
        """The user loses a command between MULTI and EXEC."""
        key, revoked = f"{self._user}0", self._chance.choice(REVOCABLE)
        # Redis closes a subscriber of a former user's channels at some changes of rules.
        self._compare(f"UNSUBSCRIBE {' '.join(each for each in NAMES if not each.startswith('both'))}")
        lines = [f"WATCH {key}"] * self._chance.randrange(2) + ["MULTI", f"INCR {key}"]
        for client in self._clients:
            client(*lines)
        self._set_rules(self._user, f"-{revoked}")
        ours, theirs = self._clients
        if revoked in ("multi", "incr") and self._setting.arena.is_proxy:  # a node sees them only now
            assert self._ask(ours, "EXEC") == [b"-EXECABORT"], (self._setting, self._history)
            theirs("DISCARD")
        else:
            self._compare("EXEC")
        self._set_rules(self._user, f"+{revoked}")


def play(setting: Setting, peer_port: int, *, steps: int) -> None:
    """Compares one sequence."""
    port = setting.arena.port
    with (
        closing(Peer(port)) as ours,
        closing(Peer(peer_port)) as theirs,
        closing(Peer(port)) as our_admin,
        closing(Peer(peer_port)) as their_admin,
    ):
        Logins(setting, [ours, theirs], [our_admin, their_admin]).play(steps)
