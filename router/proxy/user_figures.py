"""`INFO users` at the proxy: the sum over all members, because replicas and other routers have clients too.

The router asks them with the members' login. As in info.py, one that is silent or gone counts with its last
report, so that the counters do not fall.
"""

from __future__ import annotations

import logging
from collections.abc import Callable
from dataclasses import dataclass, field
from typing import TYPE_CHECKING, Final

import trio

from client.connection import NoAnswer
from client.topology import parse_fields
from client.user_figures import UserFigures, parse_users, sum_users
from node.engine.requests.steps import Steps
from node.monitoring.slices import run_in_slices
from node.monitoring.user_figures import figures_by_user
from node.network.endpoints import member_address
from node.network.member_pool import MemberPool

if TYPE_CHECKING:
    from client.topology import Address
    from node.context import ProcessContext

WAIT_S: Final = 0.5
REPLY_MS: Final = 5_000

log = logging.getLogger("grapevine.router")


@dataclass(slots=True)
class _Report:
    """`baseline`: the counters at the proxy's CONFIG RESETSTAT, which skips other machines' routers."""

    run_id: str
    users: dict[str, UserFigures] = field(default_factory=dict)
    baseline: dict[str, UserFigures] = field(default_factory=dict)

    def update(self, users: dict[str, UserFigures]) -> None:
        self.users = users
        self.baseline = {
            name: base
            for name, base in self.baseline.items()
            if name in users and min(_difference(users[name], base)) >= 0  # otherwise it began anew
        }

    def since_reset(self) -> dict[str, UserFigures]:
        return {
            name: _difference(each, self.baseline.get(name, UserFigures()))
            for name, each in self.users.items()
        }


def _difference(figures: UserFigures, base: UserFigures) -> UserFigures:
    return UserFigures(*(now - before for now, before in zip(figures, base, strict=True)))


def _only_counters(users: dict[str, UserFigures]) -> dict[str, UserFigures]:
    return {
        name: each._replace(connections=0, rate_limit=0, waiting_clients=0) for name, each in users.items()
    }


def _sums(shares: list[dict[str, UserFigures]]) -> Steps[dict[str, UserFigures]]:
    sums: dict[str, UserFigures] = {}
    for name in set().union(*shares):
        sums |= sum_users({name: each[name]} for each in shares if name in each)
        yield
    return sums


class ClusterUserFigures:
    """`start` runs a task as long as the router does."""

    def __init__(self, router: ProcessContext, start: Callable[..., None]) -> None:
        self._router = router
        self._start = start
        self._pool = MemberPool(router.config, 1)
        self._reports: dict[str, _Report] = {}  # by member id
        self._former: dict[str, UserFigures] = {}  # the sum of the processes that have ended
        self._asking: dict[str, trio.Event] = {}
        self._silent: set[str] = set()  # nobody waits for these members until they have answered
        router.users.watchers.append(self._forget_deleted)

    async def total(self) -> dict[str, UserFigures]:
        """The cluster's figures by user. It waits for the members for at most WAIT_S."""
        await self._refresh()
        own = await run_in_slices(figures_by_user(self._router))
        self._forget_deleted()
        shares = [each.since_reset() for each in self._reports.values()]
        return await run_in_slices(_sums([own, dict(self._former), *shares]))

    async def reset(self) -> None:
        """Counts the other members' shares from now on."""
        await self._refresh()
        self._former = {}
        for report in self._reports.values():
            report.baseline = _only_counters(report.users)

    def _forget_deleted(self) -> None:
        kept = [users for each in self._reports.values() for users in (each.users, each.baseline)]
        for users in (self._former, *kept):
            for name in users.keys() - self._router.users.accounts.keys():
                del users[name]

    async def _refresh(self) -> None:
        cluster = self._router.cluster
        assert cluster is not None
        members = cluster.topology.members
        others = {
            each.id: member_address(each)
            for each in members.values()
            if each.usable and each.id != cluster.id
        }
        self._pool.keep(set(others.values()))
        self._silent &= others.keys()
        for member_id in self._reports.keys() - members.keys():
            self._retire(member_id)
        for member_id in self._reports.keys() - others.keys():
            self._reports[member_id].update(_only_counters(self._reports[member_id].users))
        for member_id in others.keys() - self._asking.keys():
            self._asking[member_id] = trio.Event()
            self._start(self._fetch, member_id, others[member_id])

        awaited = {each: self._asking[each] for each in others.keys() - self._silent}
        with trio.move_on_after(WAIT_S):
            for answered in awaited.values():
                await answered.wait()
        self._silent |= {each for each, answered in awaited.items() if not answered.is_set()}

    async def _fetch(self, member_id: str, address: Address) -> None:
        try:
            reply = await self._pool.ask(
                address, b"INFO", b"local", b"server", b"users", timeout_ms=REPLY_MS, repeatable=True
            )
        except NoAnswer:
            return  # its last report stays
        finally:
            self._asking.pop(member_id).set()
        self._silent.discard(member_id)
        info = parse_fields(reply) if isinstance(reply, bytes) else {}
        if "run_id" not in info:
            log.warning(
                "INFO users lacks the share of %s, which answers masteruser with %.200s", address, reply
            )
            return
        if member_id in self._reports and self._reports[member_id].run_id != info["run_id"]:
            self._retire(member_id)
        self._reports.setdefault(member_id, _Report(info["run_id"])).update(parse_users(info))

    def _retire(self, member_id: str) -> None:
        self._former = sum_users([self._former, _only_counters(self._reports.pop(member_id).since_reset())])
