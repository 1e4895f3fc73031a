"""Finds all members of a cluster from the address of one."""

from collections.abc import Sequence
from contextlib import suppress
from typing import Final

from client.connection import NoAnswer
from client.errors import Failed, Obstacle, obstacle_of
from client.inspection.app_hosts import without_silent_app_routers
from client.inspection.cluster_view import ClusterView, timed_out
from client.inspection.member_health import ProblemKind, majority_problem
from client.inspection.node_view import (
    POLL_TIMEOUT_MS,
    NodeView,
    Views,
    listed_addresses,
    observe,
    observe_all,
)
from client.login import PASSWORD_VARIABLE
from client.tls import present_tls
from client.topology import Address, BadView, is_loopback

BUSY_TIMEOUT_MS: Final = 8_000  # for the second attempt at members that are slow but alive
OF_ANOTHER_CLUSTER: Final = "a member of another cluster has taken this address"
HOW_TO_GET_A_CLUSTER: Final = (
    "To get a cluster, stop the node and run grapevine up --drop-in --config with its redis.conf, or move it"
    " to several machines with grapevine apply (docs/start/replace-redis.md)"
)


async def discover(
    address: Address, *, even_loading: bool = False
) -> tuple[NodeView | str, dict[Address, NodeView | str]]:
    """Returns the view at `address` (or the reason why there is none), and the views of all members.

    If `address` is a router port that leads to a node, that node is listed once, under its own address.
    A router on an application's host is left out if it does not answer.

    Args:
        even_loading: as in `observe`, for the member at `address`.
    """
    seen = await observe_all([address], POLL_TIMEOUT_MS)
    if timed_out(seen[address]):
        seen = await observe_all([address], BUSY_TIMEOUT_MS)
    view = seen[address]
    if even_loading and isinstance(view, str) and "LOADING" in view:
        with suppress(NoAnswer, BadView):  # the first reason stands
            seen[address] = view = await observe(address, BUSY_TIMEOUT_MS, even_loading=True)
    if isinstance(view, NodeView):
        others = dict.fromkeys([*(line.address for line in view.lines), *view.routers])
        others.pop(address, None)
        found = await observe_all(others)
        if slow := [at for at, each in found.items() if timed_out(each)]:
            # By now gossip has told the frozen members from the busy ones.
            if isinstance(newer := (await observe_all([address], BUSY_TIMEOUT_MS))[address], NodeView):
                seen[address] = view = newer
            alive = {*view.routers, *(line.address for line in view.lines if not line.failed)}
            found |= await observe_all(alive.intersection(slow), BUSY_TIMEOUT_MS)
        if majority_problem(view.info) is ProblemKind.NO_MAJORITY:
            found |= await _unheard_routers(view, found)
        found |= strangers_among(found, view)
        found = without_silent_app_routers(found)
        if any(_is_same(view, other) for other in found.values()):
            return view, found
        seen |= found
    return view, seen


def strangers_among(others: Views, member: NodeView) -> dict[Address, str]:
    """The reason for each address at which another cluster answers than that of `member`.

    A node that has come back empty knows nobody either, but it knows of no slots.
    """
    known = member.known_ids
    return {
        at: f"{at}: {OF_ANOTHER_CLUSTER}"
        for at, each in ClusterView.of(others).nodes.items()
        if known and known.isdisjoint(each.known_ids) and any(line.slots for line in each.lines)
    }


async def _unheard_routers(view: NodeView, asked: Views) -> dict[Address, NodeView]:
    """The voting routers that run, although the member takes them for dead and so does not list them."""
    down = [each for each in listed_addresses(view.info, "grapevine_voters_down") if each not in asked]
    answered = ClusterView.of(await observe_all(down)).nodes
    return {
        at: each for at, each in answered.items() if each.role == "router" and each.known_ids & view.known_ids
    }


async def members_at(address: Address) -> dict[Address, NodeView | str]:
    """The views of all members. Raises Failed if none answers at `address`."""
    first, members = await discover(address)
    if isinstance(first, str):
        raise Failed(explain_no_answer(address, first))
    if text := explain_closed_members(first, members):
        raise Failed(text)
    return members


async def shards_at(address: Address) -> list[NodeView]:
    """The views of the primaries that answer, or of a stand-alone node. Raises Failed if there is none."""
    if not (shards := ClusterView.of(await members_at(address)).shards()):
        raise Failed(f"no primary of the cluster at {address} answers: see grapevine status")
    return shards


async def first_answering(addresses: Sequence[Address]) -> Address:
    """The first of these that answers and is still a member. Else the first, so that an error can name it."""
    for address in addresses:
        if isinstance(view := (await observe_all([address]))[address], NodeView) and not view.removed:
            return address
    return addresses[0]


def _is_same(view: NodeView, other: NodeView | str) -> bool:
    """Whether one process has answered at two addresses. The view of a router has no member id."""
    if isinstance(other, str):
        return False
    return other.id == view.id != "" or other.info.get("run_id") == view.info.get("run_id", "")


def explain_closed_members(view: NodeView, members: Views) -> str:
    """The error message if a router answers from afar, but keeps its nodes to other addresses; else ''."""
    bind = view.info.get("grapevine_member_bind")
    answers = [members.get(line.address) for line in view.lines if line.slots]
    if not bind or is_loopback(view.address.host) or any(isinstance(each, NodeView) for each in answers):
        return ""
    return (
        f"{view.address} answers, but its nodes listen only at {bind}. Work on its machine, or open them"
        f" there with grapevine restart --dir DIR --set member-bind={view.address.host}"
    )


def explain_missing_tls(view: NodeView, members: Views) -> str:
    """The error message if a router answers without TLS, but its living nodes do not; else ''."""
    tls_port = view.info.get("listener2", "").partition(",port=")[2]
    answers = [members.get(line.address) for line in view.lines if line.slots and not line.failed]
    if not (tls_port and answers and all(isinstance(each, str) and _may_want_tls(each) for each in answers)):
        return ""

    way = f"--dir on its machine, or --port {tls_port}"
    if view.address.port == view.number("grapevine_local_port"):  # the TLS port may be at another address
        way = f"-u rediss://MACHINE:{tls_port}"
    return (
        f"cannot check the cluster from {view.address}: its nodes close connections without TLS. Use {way}"
        " --cacert FILE, with --cert and --key if it requires them"
    )


def _may_want_tls(reason: str) -> bool:
    return present_tls() is None and obstacle_of(reason) is Obstacle.CLOSED


def explain_no_answer(address: Address, reason: str) -> str:
    """The error message for an unreachable cluster, with a hint about passwords or TLS."""
    text = f"no member of a cluster answers on {address} ({reason})"
    if "NOAUTH" in reason or "WRONGPASS" in reason:
        text += f". Set {PASSWORD_VARIABLE} to its password, as for redis-cli. A named user also needs --user"
    elif _may_want_tls(reason):
        text += ". If it uses TLS, add --tls --cacert FILE"
    elif obstacle_of(reason) is Obstacle.UNTRUSTED:
        text += ". Pass the CA that signed it: --cacert FILE"
    elif obstacle_of(reason) is Obstacle.NEEDS_CERTIFICATE:
        text += ". It requires a client certificate: --cert FILE --key FILE"
    elif obstacle_of(reason) is Obstacle.CLOSED:  # the reset can overtake the alert that says so
        text += ". If it requires a client certificate, add --cert FILE --key FILE"
    return text
