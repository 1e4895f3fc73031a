"""Which router the Sentinel ports of a drop-in name as the master. No I/O.

Only a router serves a drop-in's databases, and any router does. So the choice needs no vote: ports that
disagree for a moment do no harm. They read each other's choices in INFO, and the highest epoch wins.

A switch makes clients close their connections and repeat their unanswered writes. So the named router stays
until it is lost, and does not get its place back when it returns.
"""

from __future__ import annotations

from collections.abc import Callable, Iterator, Mapping
from dataclasses import dataclass, replace
from typing import TYPE_CHECKING, Self

from node.config.service_parameters import OWN_PORT

if TYPE_CHECKING:
    from gossip.topology import MemberView
    from node.config.config import Config


def is_drop_in(config: Config) -> bool:
    """Whether this router looks like one stand-alone server."""
    return config.text("router-mode") == "proxy" and config.flag("router-hide-cluster")


@dataclass(frozen=True, slots=True)
class Choice:
    """The id of the named router. Epoch 0 means that none is named yet."""

    router: str = ""
    epoch: int = 0


@dataclass(frozen=True, slots=True)
class Offer:
    """What a router tells the Sentinel ports of the others.

    Attributes:
        is_drop_in: it can be named.
        shared_port, shared_tls_port: its ports for applications, if gossip has only its own port; else 0.
    """

    sentinel_port: int = 0
    is_drop_in: bool = False
    shared_port: int = 0
    shared_tls_port: int = 0
    choice: Choice = Choice()

    @classmethod
    def of(cls, config: Config, choice: Choice) -> Self:
        """The offer of the router with this configuration."""
        port = _shared_port(config, "port")
        tls_port = _shared_port(config, "tls-port")
        return cls(config.integer("sentinel-port"), is_drop_in(config), port or tls_port, tls_port, choice)

    @classmethod
    def from_info(cls, info: Mapping[str, str]) -> Self:
        """Reads the section `cluster` of INFO. Raises ValueError if a field is malformed."""
        sentinel_port = int(info.get("grapevine_sentinel_port", 0))
        if "grapevine_sentinel_offer" not in info:
            return cls(sentinel_port)
        port, tls_port, epoch, router, *_ = info["grapevine_sentinel_offer"].split("/")
        return cls(sentinel_port, True, int(port), int(tls_port), Choice(router, int(epoch)))

    def info_fields(self) -> Iterator[tuple[str, object]]:
        """For the section `cluster` of INFO, which has the Sentinel port already."""
        if self.is_drop_in:
            parts = self.shared_port, self.shared_tls_port, self.choice.epoch, self.choice.router
            yield "grapevine_sentinel_offer", "/".join(map(str, parts))

    def for_clients(self, router: MemberView) -> MemberView:
        """The router with the ports that applications use."""
        if not self.shared_port:
            return router
        return replace(router, port=self.shared_port, tls_port=self.shared_tls_port)


def _shared_port(config: Config, name: str) -> int:
    if not (config.integer(OWN_PORT) and config.integer(name)):
        return 0
    return config.integer(f"cluster-announce-{name}") or config.integer(name)


class Chooser:
    """Keeps the choice of one Sentinel port.

    Args:
        refuses: whether a dead router's machine refuses connections to it. It then gets no patience.
    """

    def __init__(self, refuses: Callable[[MemberView], bool]) -> None:
        self.choice = Choice()
        self._refuses = refuses
        self._silent_since_ms: int | None = None

    def note_cut_off(self) -> None:
        """Call it in place of `review` without a majority. The others' silence proves nothing then."""
        self._silent_since_ms = None

    def review(
        self, members: Mapping[str, MemberView], offers: Mapping[str, Offer], now_ms: int, patience_ms: int
    ) -> None:
        """Adopts a newer choice, and replaces a lost router by the one that has run longest.

        Args:
            offers: the last one of each router, including this one, by id.
            patience_ms: how long the named router may stay silent after gossip has declared it dead.
        """

        def seniority(router: str) -> tuple[bool, int, str]:
            member = members.get(router)
            return member is None, member.started_ms if member else 0, router

        choices = self.choice, *(each.choice for each in offers.values())
        self._adopt(min(choices, key=lambda each: (-each.epoch, seniority(each.router))))
        if self.choice.epoch and not self._is_lost(members, offers, now_ms, patience_ms):
            return

        offered = (members[name] for name, each in offers.items() if each.is_drop_in and name in members)
        if candidates := [each.id for each in offered if each.usable and each.may_vote]:
            self._adopt(Choice(min(candidates, key=seniority), self.choice.epoch + 1))

    def _adopt(self, choice: Choice) -> None:
        if choice != self.choice:
            self.choice = choice
            self._silent_since_ms = None

    def _is_lost(
        self, members: Mapping[str, MemberView], offers: Mapping[str, Offer], now_ms: int, patience_ms: int
    ) -> bool:
        named = members.get(self.choice.router)
        if named is not None and named.usable:
            self._silent_since_ms = None
            has_withdrawn = named.id in offers and not offers[named.id].is_drop_in
            return has_withdrawn or not named.may_vote
        if named is not None and (named.status == "left" or self._refuses(named)):
            return True

        if self._silent_since_ms is None:
            self._silent_since_ms = now_ms
        return now_ms - self._silent_since_ms >= patience_ms
