"""Commands about the connection itself: HELLO, AUTH, RESET, QUIT; and the rows of PING, ECHO, SELECT.

Users and their permissions are in node/acl.
"""

from __future__ import annotations

from functools import partial
from itertools import chain
from typing import TYPE_CHECKING

from foundation.slots import SLOT_COUNT
from node.cluster.member_node import ClusterNode
from node.command_table import command
from node.commands import monitor, pubsub
from node.commands.arguments import SYNTAX_ERROR, integer, shown
from node.commands.client import check_name
from node.commands.monitor import MODULE_LIST
from node.commands.secret_arguments import all_from, hello_secrets
from node.context import process_of
from node.engine.data.database_layout import DatabaseLayout
from node.engine.memory.resident import is_above_limit
from node.engine.requests.refused_select import forget_refused_select
from node.engine.requests.reply import OK, POLL_NAME, ROUTER_NAME, CommandError, Reply, Status
from node.engine.requests.routers import resume
from node.engine.scripts import shard_scripts
from node.engine.scripts.scripts import Compiling, scripts_in
from node.network.tcp_health import retransmit_every_second
from node.slots.shard_ids import shard_id_of
from node.version import REDIS_VERSION

if TYPE_CHECKING:
    from node.engine.requests.session import Session

DATABASES_MAX = 16_384
_NO_PASSWORD = (
    "ERR AUTH <password> called without any password configured for the default user."
    " Are you sure your configuration is correct?"
)
_HELLO_NEEDS_AUTH = (
    "NOAUTH HELLO must be called with the client already authenticated, otherwise the HELLO <proto> AUTH"
    " <user> <pass> option can be used to authenticate the client and select the RESP protocol version at the"
    " same time"
)


def hello(session: Session, args: list[bytes]) -> Reply:
    """HELLO [protocol [AUTH user password] [SETNAME name]].

    HELLO DATABASES is for tools, whose users may lack INFO. It replies with the selected database, the number
    of databases, and the cluster's `spread-databases`.

    HELLO ROUTER is a proxy's first command at a node. It says that the proxy counts and limits the requests.

    HELLO HANDOVER tells a router of a planned failover (node/cluster/relaying_routers.py).
    """
    if len(args) > 2 and session.name == ROUTER_NAME and args[1] == b"ROUTER":
        return _from_router(session, args[2:])
    if args[1:] == [b"HANDOVER"] and _has_login(session) and (member := process_of(session).cluster):
        return OK if member.on_handover is None else member.background_jobs.start(session, member.on_handover)
    if args[1:] == [b"ROUTER"] and isinstance(process_of(session).cluster, ClusterNode):
        session.is_metered = False
        retransmit_every_second(session.fd)
        if not session.engine.cluster:
            session.redirect = _send_proxy_away
        return OK
    if args[1:] == [b"DATABASES"] and _has_login(session):
        layout = session.engine.database_layout
        return [session.database_number, layout.count, layout.text.encode() if layout.isolated else b""]
    return greet(session, args, unauthenticated=False)


def _send_proxy_away(_session: Session, _may_wait: bool) -> bytes:
    """A group's MOVED, for what a proxy with an old map asks of a replica."""
    return b"TRYAGAIN another node is the primary now"


def _has_login(session: Session) -> bool:
    return session.authenticated or session.engine.default_user.open


def _may_run(session: Session, name: str, *arguments: bytes) -> bool:
    """Whether the user has this command. Unlike a denial, the answer is not logged."""
    command = session.engine.registry.get(name)
    if command is None or not _has_login(session):
        return False
    return not session.user.check(command, [*name.encode().split(b"|"), *arguments])[0]


def _from_router(session: Session, words: list[bytes]) -> Reply:
    """What a proxy tells a node, and asks it. engine/requests/routers.pyx explains RESUME and CLIENT.

    DATABASES count spread isolated zero-is-own
        the layout that the proxy's clients see unless the cluster has set `spread-databases`.
    SUBSCRIBERS [kind name count [name count ...]]
        for how many clients it subscribes. It first comes without arguments, which prepares the connection.
    SUBSCRIBERS ON-DEMAND, SUBSCRIBERS TOLD, SUBSCRIBERS COMPLETE
        the first prepares it too. See engine/requests/withheld_channels.pyx.
    EPOCH
        see `_standing`.
    SLOTS
        see `_held_slots`.
    SCRIPT digest
        the kind and the text of a cached script (engine/scripts/shard_scripts.pyx), or null.
    OFFER flush-mark kind text
        a script that the node may lack. It replies with its own flush mark.
    SHARED router-id token, RECALL token, LENT router-id token, CAUGHT token offset
        see node/cluster/proxy_connections.py.
    """
    match words:
        case [b"SUBSCRIBERS", _, _, *_]:  # by far the most frequent
            session.engine.observer.pubsub.share(session, words[1:])
        case [b"RESUME"]:
            resume(session)
        case [b"CLIENT", token, address, name]:
            process_of(session).slow_commands.name_client(session, integer(token), address, check_name(name))
        case [b"DATABASES", count, spread, isolated, zero_is_own]:
            counts = (integer(word, low=1, high=DATABASES_MAX) for word in (count, spread))
            session.proxy_layout = DatabaseLayout(
                next(counts), frozenset(range(next(counts))), isolated == b"1", zero_is_own == b"1"
            )
        case [b"SUBSCRIBERS"]:
            session.engine.observer.pubsub.begin_sharing(session)
        case [b"SUBSCRIBERS", b"ON-DEMAND"]:
            session.engine.observer.pubsub.begin_sharing(session)
            may_delay = _may_run(session, "subscribe")  # any client can call itself a router
            return session.engine.observer.pubsub.withheld.offer(session) if may_delay else 0
        case [b"SUBSCRIBERS", b"TOLD"]:
            session.engine.observer.pubsub.withheld.note_answer(session)
        case [b"SUBSCRIBERS", b"COMPLETE"]:
            session.engine.observer.pubsub.withheld.forget(session)
        case [b"EPOCH"]:
            return _standing(session)
        case [b"SLOTS"]:
            return _held_slots(session)
        case [b"SCRIPT" | b"OFFER", *_] if session.engine.loading:
            raise CommandError("LOADING Redis is loading the dataset in memory")
        case [b"SCRIPT", digest]:
            return _show_script(session, digest)
        case [b"OFFER", mark, shard_scripts.KEPT | shard_scripts.EVALED as kind, text]:
            return _take_script(session, integer(mark), kind, text)
        case _:
            return _about_connection(session, words)
    return OK


def _about_connection(session: Session, words: list[bytes]) -> Reply:
    cluster = process_of(session).cluster
    match words:
        case [b"SHARED", router_id, token] if isinstance(cluster, ClusterNode):
            cluster.shard_role.serving.proxies.add(session, router_id, token)
            return OK
        case [b"LENT", router_id, token] if isinstance(cluster, ClusterNode):
            cluster.shard_role.serving.proxies.add_lent(session, router_id, token)
            return OK
        case [b"CAUGHT", token, offset] if isinstance(cluster, ClusterNode):
            return cluster.shard_role.serving.proxies.caught_replies(token, integer(offset))
        case [b"RECALL", token] if isinstance(cluster, ClusterNode):
            return cluster.shard_role.serving.proxies.recall(token)
    raise CommandError(SYNTAX_ERROR)


def _show_script(session: Session, digest: bytes) -> Reply:
    if not _may_run(session, "script|show"):
        raise CommandError("NOPERM the text of a script needs the permission for SCRIPT SHOW")
    text = scripts_in(session.engine).cache.text(digest)
    return None if text is None else [shard_scripts.kind_of(session.engine, digest.lower()), text]


def _take_script(session: Session, mark: int, kind: bytes, text: bytes) -> int:
    """Any client can call itself a router, so the user must be able to cache the script in another way."""
    own_mark, may_load = scripts_in(session.engine).cache.flush_mark, _may_run(session, "script|load")
    if mark >= own_mark and (may_load or _may_run(session, "eval", text, b"0")) and not is_above_limit():
        with Compiling(session, function=False):
            shard_scripts.adopt(
                session.engine, kind if may_load else shard_scripts.EVALED, text, is_offer=True
            )
    return own_mark


def _standing(session: Session) -> Reply:
    """For which writes this node's WAIT speaks (router/proxy/confirmations.py). Null unless it leads.

    Returns its epoch, the version of its slot map, and the slots that leave it key by key, with their shards.
    """
    cluster = process_of(session).cluster
    if not (isinstance(cluster, ClusterNode) and _has_login(session) and cluster.election.leads):
        return None
    topology = cluster.service.topology
    moves: list[Reply] = [
        [slot, target.shard_id.encode()]
        for slot, member_id in cluster.shard_role.routes.migrating.items()
        if (target := topology.members.get(member_id)) is not None and target.shard_id
    ]
    return [cluster.election.shard.epoch, topology.slots_version, moves]


def _held_slots(session: Session) -> Reply:
    """For which keys this node's DBSIZE, KEYS and flushes speak (router/proxy/all_keys.py).

    Returns a number that changes when keys leave one by one, or 0 if none may. Then follow the first and the
    last slot of each range. It is null while some keys may be here and elsewhere, or at a node without slots.
    """
    cluster = process_of(session).cluster
    if not isinstance(cluster, ClusterNode):
        return [0, 0, SLOT_COUNT - 1]
    if not (_has_login(session) and cluster.election.leads):
        return None

    routes = cluster.shard_role.routes
    topology = cluster.service.topology
    targets = {shard_id_of(topology, member_id) for member_id in routes.migrating.values()}
    is_handing_over = routes.leaving or routes.unsettled or cluster.shard_role.migrations.leaving()
    if is_handing_over or routes.transfers_running or not all(map(topology.ranges_of, targets)):
        return None

    transfers = 1 + routes.transfers_begun if routes.migrating or routes.importing else 0
    return [transfers, *chain.from_iterable(routes.own_ranges)]


def greet(session: Session, args: list[bytes], *, unauthenticated: bool) -> dict[bytes, Reply]:
    """Runs HELLO and returns its reply. An error changes nothing. If AUTH is repeated, the last one counts.

    Args:
        unauthenticated: whether an unauthenticated client gets the reply although a password is required.
    Raises:
        CommandError: an argument or the password is wrong.
    """
    protocol = session.resp
    name: bytes | None = None
    login: tuple[bytes, bytes] | None = None
    if len(args) > 1:
        protocol = integer(args[1], "ERR Protocol version is not an integer or out of range")
        if protocol not in (2, 3):
            raise CommandError("NOPROTO unsupported protocol version")
    at = 2
    while at < len(args):
        match args[at].lower(), len(args) - at:
            case b"auth", left if left > 2:
                login = args[at + 1], args[at + 2]
                at += 3
            case b"setname", left if left > 1:
                name = check_name(args[at + 1])
                at += 2
            case _:
                raise CommandError(f"ERR Syntax error in HELLO option '{shown(args[at])}'")
    if login is not None:
        _authenticate(session, *login)
    if not unauthenticated and not session.authenticated and not session.engine.default_user.open:
        raise CommandError(_HELLO_NEEDS_AUTH)
    if name is not None:
        session.name = name
    if name == POLL_NAME and _may_run(session, "config|set"):
        session.is_metered = False  # or the tools would show their own questions as a user's traffic
    session.set_protocol(protocol)
    node = process_of(session)
    greeting: dict[bytes, Reply] = {
        b"server": b"redis",
        b"version": REDIS_VERSION.encode(),
        b"proto": session.resp,
        b"id": session.id,
        b"mode": b"cluster" if node.engine.cluster else b"standalone",
        b"role": b"replica" if node.is_replica else b"master",
        b"modules": MODULE_LIST,
    }
    if zone := node.config.text("zone"):
        greeting[b"availability_zone"] = zone.encode()
    if name == ROUTER_NAME:
        greeting[b"fences"] = 1  # it knows HELLO ROUTER
        greeting[b"tries"] = 1  # and ROUTER-TRY
        greeting |= {b"fences_transactions": 1, b"selects": 1}  # a router of 0.13 looks for these
        greeting[b"flush_mark"] = scripts_in(node.engine).cache.flush_mark
        if node.cluster is not None:  # see router/node_identity.py
            greeting[b"cluster_id"] = node.cluster.service.cluster_id.encode()
        if isinstance(node.cluster, ClusterNode) and node.cluster.shard_role.serving.refuses_relays:
            greeting[b"hands_over"] = 1  # see router/endpoints.py
        if node.engine.keyspace.tier is not None:
            greeting[b"tiering"] = 1  # see router/proxy/tiering_connections.py
    return greeting


def auth(session: Session, args: list[bytes]) -> Reply:
    if len(args) > 3:
        raise CommandError(SYNTAX_ERROR)
    unneeded = len(args) == 2 and session.engine.default_user.open
    if unneeded and not process_of(session).config.flag("accept-unneeded-auth"):
        raise CommandError(_NO_PASSWORD)
    _authenticate(session, args[1] if len(args) == 3 else b"default", args[-1])
    return OK


def reset(session: Session, _args: list[bytes]) -> Reply:
    session.reset()
    forget_refused_select(session)
    return Status(b"RESET")


def end(session: Session, _args: list[bytes]) -> Reply:
    """QUIT: later commands in the pipeline are not executed."""
    session.close_after_reply("the client said QUIT")
    return OK


def _authenticate(session: Session, name: bytes, password: bytes) -> None:
    if not process_of(session).users.authenticate(session, name, password):
        raise CommandError("WRONGPASS invalid username-password pair or user is disabled.")


_connection = partial(command, group="connection", categories="connection")

COMMANDS = (
    _connection(
        "ping", -1, "fast",
        internal_flags="while_halted while_subscribed",
        since="1.0.0", arguments="[message:string]",
        tips="request_policy:all_shards response_policy:all_succeeded",
        summary="Returns PONG, or the message.",
    ),
    _connection(
        "echo", 2, "fast loading stale",
        internal_flags="while_halted",
        since="1.0.0", arguments="message:string",
        summary="Returns the message.",
    ),
    _connection(
        "select", 2, "fast loading stale",
        since="1.0.0", arguments="index:integer", internal_flags="selects_database while_halted",
        proxy="select", console="terminal",
        summary="Chooses the database that this connection works in.",
    ),
    _connection(
        "auth", -2, "noscript loading stale fast no_auth allow_busy",
        internal_flags="while_halted changes_connection",
        handler=auth, secrets=all_from(1), since="1.0.0", arguments="[username:string] password:string",
        console="terminal",
        summary="Logs the client in.",
    ),
    _connection(
        "hello", -1, "noscript loading stale fast no_auth allow_busy",
        internal_flags="while_halted changes_connection",
        handler=hello, secrets=hello_secrets, since="6.0.0",
        arguments="[arguments=(protover:integer"
        " [AUTH username_password=(username:string password:string)] [SETNAME clientname:string])]",
        proxy="as_one_server", console="terminal",
        summary="Selects the protocol version and describes the server.",
    ),
    _connection(
        "reset", 1, "noscript loading stale fast no_auth allow_busy",
        internal_flags="while_halted not_queued while_subscribed",
        handler=reset, since="6.2.0",
        proxy="as_one_server", console="terminal",
        summary="Puts the connection back into the state of a fresh one.",
    ),
    _connection(
        "quit", -1, "noscript loading stale fast no_auth allow_busy",
        internal_flags="while_halted not_queued while_subscribed",
        handler=end, since="1.0.0",
        console="terminal",
        summary="Ends the connection after the replies so far.",
    ),
    *pubsub.COMMANDS,
    *monitor.COMMANDS,
)  # fmt: skip
