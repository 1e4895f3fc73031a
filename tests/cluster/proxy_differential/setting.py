"""What a seed draws before it sends anything: endpoint, database, protocol, user, hot keys and faults."""

from __future__ import annotations

from random import Random
from typing import TYPE_CHECKING

if TYPE_CHECKING:
    from tests.cluster.proxy_differential.faults import Endpoints


class Setting:
    """
    Args:
        faults: the names of the arena's methods that the seed may choose from.
    Attributes:
        port: where the client under test connects.
        read_port: where it may send reads too. That differs at a group, whose reader endpoint cannot write.
        opening: its first commands.
    """

    def __init__(self, arena: Endpoints, seed: int, faults: tuple[str, ...] = ()) -> None:
        self.arena, self.seed = arena, seed
        self.chance = chance = Random(seed)
        self.read_port = chance.choice((arena.port, arena.port, arena.reader_port))
        self.port = self.read_port if arena.is_proxy else arena.port
        self.database = chance.choice(arena.tested_databases())
        self.protocol = chance.choice((2, 3))
        self.hot_key_ms = chance.choice((0, 100)) if arena.is_proxy else 0
        self.has_user = chance.random() < 0.3
        self._faults = chance.sample(faults, min(len(faults), 2))
        self._passwords = 0

    def __repr__(self) -> str:
        shown = {name: value for name, value in vars(self).items() if name not in ("arena", "chance")}
        return f"{shown}, proxy {self.arena.is_proxy}, spread {self.arena.spread}"

    def differs(self, *story: object) -> None:
        raise AssertionError((self, *story))

    def begin(self) -> None:
        self.arena.set_hot_keys(self.hot_key_ms)
        self.rotate()

    def rotate(self) -> None:
        """Replaces the user's password. Connections that have logged in stay."""
        if self.has_user:
            self._passwords += 1
            self.arena.set_password("rotating", self.password)

    @property
    def password(self) -> str:
        return f"p{self.seed}.{self._passwords}"

    @property
    def login(self) -> list[str]:
        return [f"AUTH rotating {self.password}"] * self.has_user

    @property
    def opening(self) -> list[str]:
        return [f"HELLO {self.protocol}", f"SELECT {self.database}"]

    def disturb(self, probability: float) -> bool:
        """Perhaps rotates the password, and perhaps injects a fault. Returns whether it did the latter."""
        if self.chance.random() < probability:
            self.rotate()
        if not self._faults or self.chance.random() >= probability:
            return False
        fault = self.chance.choice(self._faults)
        getattr(self.arena, fault)()
        self.arena.counts[fault] += 1
        return True
