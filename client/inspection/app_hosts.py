"""The routers on applications' hosts. They have no data and no vote, so the cluster needs none. No I/O."""

from collections.abc import Iterable, Iterator

from client.inspection.finding import Finding
from client.inspection.node_view import NodeView, Views, listed_addresses
from client.topology import Address


def app_routers(members: Views) -> set[Address]:
    """Those that any member lists, including the dead ones."""
    views = (each for each in members.values() if isinstance(each, NodeView))
    return {address for each in views for address in listed_addresses(each.info, "grapevine_app_routers")}


def servers_among(views: Iterable[NodeView]) -> list[Address]:
    """The addresses of all other members, for whose health an operation waits."""
    members = {each.address: each for each in views}
    optional = app_routers(members)
    return [at for at in members if at not in optional]


def without_silent_app_routers(members: Views) -> dict[Address, NodeView | str]:
    """The members that an operation has to consider."""
    optional = app_routers(members)
    return {at: each for at, each in members.items() if isinstance(each, NodeView) or at not in optional}


def app_host_warnings(members: Views) -> Iterator[Finding]:
    """The routers that may not serve their applications, although gossip has not declared them dead."""
    views = [each for each in members.values() if isinstance(each, NodeView)]
    living = {address for each in views for address in each.routers}
    for address in sorted((app_routers(members) & living) - members.keys()):
        yield Finding(
            f"the router {address} on an application's host does not answer here",
            "The cluster does not need it. If that host is on, check its firewall and its log.",
        )

    for view in views:
        if taken := view.info.get("grapevine_local_taken"):
            yield Finding(
                f"another server has {taken.replace(',', ', ')} on the host of"
                f" {view.address}, so the applications there do not use this cluster",
                "Stop that server when its data has moved. The router then takes its place.",
            )
