"""What an operator does, and what each of those things promises. No I/O.

A draw takes a random source and a look, and returns a step; None if that is impossible now. The parameters
come from the product's table. tests/chaos/test_operator.py holds the commands and options against the parser.
"""

from __future__ import annotations

import json
import re
import time
from collections.abc import Callable, Mapping, Sequence
from contextlib import suppress
from dataclasses import dataclass
from random import Random
from typing import Final, Literal, NamedTuple

from chaos.lifecycle.operator.look import FIRST_PORT, KEY_COUNT, OBSERVER, ROUTER_PORT, Look
from client.login import MEMBER_USER
from client.topology import parse_address
from node.config.parameter_kinds import BadValue, Choice, Integer, Parameter, YesNo
from node.config.redis_conf import BY_ANY_NAME, EFFECTIVE_PARAMETERS

HTTP_PORT: Final = 8000
PARAMETERS_LEFT_OUT: Final = {
    "debug-": "they are faults",
    "snapshot-": "`automatic_backups` sets them",
    "cluster-announce-": "one value for all members makes them one",
    "replica-announce": "likewise",
    "spread-databases": "the clusters have keys in database 0; tests/cluster/test_spread_databases.py",
}
# What people really type, and some of it does harm.
USUAL_VALUES: Final = {
    "maxmemory": ("512", "1mb", "1.5gb", "100mb"),
    "maxmemory-policy": ("noeviction", "allkeys-lru", "volatile-lru"),
    "min-replicas-to-write": ("1", "5"),
    "write-durability": ("quorum", "fsync"),
    "write-quorum": ("1", "3"),
    "appendonly": ("yes", "no"),
    "rename-commands": ("keys blocked", "nothing blocked"),
    "maxclients": ("500",),
}
TLS_VALUES: Final = {
    "tls-auth-clients": ("yes", "optional"),
    "tls-protocols": ("TLSv1.2", "TLSv1.3", "TLSv9"),
    "tls-ciphers": ("HIGH", "NONE"),
    "tls-replication": ("no",),
    "tls-cluster": ("no",),
}
MEMBERS_PASSWORD: Final = "MEMBERS-PASSWORD"  # stands for it in a Redis command
MEMORY_FACTS: Final = ("keys", "writable")


class Action(NamedTuple):
    """A `grapevine` command, a Redis command at a port, SIGKILL for a port, an earlier day's backup, a new
    certificate (with a mishap, if any), or new lines for the file of gossip keys.

    In a command, CLUSTER stands for the options that name it, DIR for its directory, and NEW for a new one
    that LAST repeats. A command after TRY may be refused.
    """

    kind: Literal["grapevine", "redis", "kill", "keep", "certificate", "gossip-keys"]
    words: tuple[str, ...] = ()
    port: int = 0


class Result(NamedTuple):
    """`output`: of the last action."""

    before: Look
    after: Look
    output: str


@dataclass(frozen=True, slots=True)
class Step:
    """Attributes:
    actions: only the first may be refused, and only if `may_refuse`.
    touches: words in the names of the facts that may change.
    holds: whether the promise is kept after a success.
    opposite: brings the state before back; it is always run if `is_passing`.
    together: the actions run at the same time, and each may be refused.
    taken: another program has these ports meanwhile.
    """

    actions: Sequence[Action]
    touches: Sequence[str] = ()
    holds: Callable[[Result], bool] = lambda _result: True
    opposite: Sequence[Action] = ()
    may_refuse: bool = False
    is_passing: bool = False
    together: bool = False
    taken: Sequence[int] = ()


def _tool(line: str, *more: object) -> Action:
    return Action("grapevine", (*line.split(), *map(str, more)))


def _redis(port: int, line: str, *more: str) -> Action:
    return Action("redis", (*line.split(), *more), port)


DOWN_AND_UP: Final = (_tool("down --dir DIR"), _tool("up --detach --fork --dir DIR"))


def _values_of(row: Parameter) -> list[str]:
    kind, default = row.kind, row.default
    if row.name in USUAL_VALUES:
        return list(USUAL_VALUES[row.name])
    if isinstance(kind, Choice | YesNo):
        return list(kind.words) if isinstance(kind, Choice) else ["yes", "no"]
    is_number = isinstance(kind, Integer) and isinstance(default, int) and not row.name.endswith("port")
    return [str(default + 1), str(2 * default)] if is_number and isinstance(default, int) else []


PARAMETERS: Final = [
    each for each in EFFECTIVE_PARAMETERS if not each.name.startswith((*PARAMETERS_LEFT_OUT,))
]


def _parameter(rng: Random, look: Look, rows: Sequence[Parameter]) -> tuple[str, str]:
    if look.certificates and rng.random() < 0.4:
        return (name := rng.choice(list(TLS_VALUES))), rng.choice(TLS_VALUES[name])
    row = BY_ANY_NAME[rng.choice(list(USUAL_VALUES))] if rng.random() < 0.5 else rng.choice(rows)
    values = _values_of(row)
    return row.name, rng.choice(values) if values and rng.random() < 0.9 else "7x" * bool(values)


def _is_in_force(look: Look, name: str, text: str) -> bool:
    row = BY_ANY_NAME[name]
    with suppress(BadValue):
        text = row.kind.show(row.kind.parse(text.replace("1.5gb", "1536mb"), row.default))
    return row.hidden or look.values(name) == {text}


def _names(*names: str) -> list[str]:
    """With their aliases."""
    return [alias for alias, row in BY_ANY_NAME.items() if row.name in names]


def _settings(look: Look) -> Mapping[str, str]:
    found = look.facts["settings"]
    assert isinstance(found, dict)
    return found


def _config_back(look: Look, names: Sequence[str]) -> list[Action]:
    kept = [word for name in names if name in _settings(look) for word in (name, _settings(look)[name])]
    others = [name for name in names if name not in _settings(look)]
    return [
        *[_tool("config reset CLUSTER", *others)] * bool(others),
        *[_tool("config set CLUSTER", *kept)] * bool(kept),
    ]


def config_set(rng: Random, look: Look) -> Step:
    pairs = dict(
        _parameter(rng, look, [each for each in PARAMETERS if each.runtime])
        for _ in range(rng.choice((1, 1, 2)))
    )
    if "write-quorum" in pairs:  # it means nothing alone
        pairs["write-durability"] = "quorum"
    words = [word for pair in pairs.items() for word in pair]
    action = _tool("config set CLUSTER", *(map("=".join, pairs.items()) if rng.random() < 0.2 else words))
    return Step(
        [action],
        ["settings", *_names(*pairs), *MEMORY_FACTS],
        lambda result: all(_is_in_force(result.after, *pair) for pair in pairs.items()),
        _config_back(look, list(pairs)),
        may_refuse=True,
    )


def config_at_once(rng: Random, look: Look) -> Step:
    """Several people send a change that cannot work."""
    wrong = "nothing blocked" if f"{ROUTER_PORT} hz" in look.facts or rng.random() < 0.2 else "keys blocked"
    if ROUTER_PORT not in look.members:
        wrong = "nothing blocked"
    line = "GRAPEVINE CONFIG SET hz 33 rename-commands"
    return Step([_redis(port, line, wrong) for port in [*look.members] * 3], together=True)


def config_get(_rng: Random, look: Look) -> Step:
    port = min(look.members)
    old = str(look.facts[f"{port} maxclients"])

    def holds(result: Result) -> bool:
        members = json.loads(result.output)["parameters"]["maxclients"]["members"]
        return bool(members.get("777") == [f"127.0.0.1:{port}"])

    actions = [
        _redis(port, "GRAPEVINE CONFIG LOCAL maxclients 777"),
        _tool("config get CLUSTER maxclients --json"),
    ]
    return Step(
        actions,
        ["maxclients"],
        holds,
        [_redis(port, "GRAPEVINE CONFIG LOCAL maxclients", old)],
        is_passing=True,
    )


def _is_durable(look: Look) -> bool:
    return look.values("appendonly") == {"yes"}


def restart(rng: Random, look: Look) -> Step | None:
    name, value = _parameter(rng, look, [each for each in PARAMETERS if _values_of(each)])
    taken = []
    if rng.random() < 0.4:
        name, value = "http-port", str(rng.choice((HTTP_PORT, HTTP_PORT + 100)))
        taken = (
            [int(value) + rng.randrange(3)]
            if look.values(name).isdisjoint(map(str, range(int(value), int(value) + 50)))
            else []
        )
    old = min(map(str, look.values(name)))
    if name == "http-port":
        old = str(int(old) // 100 * 100)
    if value == "1.5gb" or name in _settings(look) or BY_ANY_NAME[name].hidden:
        return Step(
            [_tool("restart --dir DIR", *["--force"] * _is_durable(look))], may_refuse=not _is_durable(look)
        )
    return Step(
        [_tool("restart --dir DIR --set", f"{name}={value}")],
        [*_names(name), *MEMORY_FACTS],
        lambda result: name == "http-port" or _is_in_force(result.after, name, value),
        [_tool("restart --dir DIR --set", f"{name}={old}", *["--force"] * (name == "appendonly"))],
        may_refuse=True,
        taken=taken,
    )


def down_and_up(rng: Random, look: Look) -> Step:
    down, up = _tool("down --dir DIR", *["--force"] * rng.randrange(2)), "up --detach --fork --dir DIR"
    touches = [] if look.saves_data else ["keys"]
    if rng.random() < 0.4:
        touches += ["open", "users", *_names("requirepass")]
        if "-acl" not in str(look.facts["users"]):
            return Step([down, _tool(up, "--auth")], touches, _is_closed)
        return Step(  # it may be unable to set the password, and must then refuse
            [down, _tool(f"TRY {up} --auth"), _tool(f"TRY {up}")],
            touches,
            lambda result: "already running" not in result.output or _is_closed(result),
        )
    name, value = rng.choice((("hz", rng.randrange(10, 20)), ("maxmemory", "1mb")))
    if rng.random() < 0.5 or name in _settings(look):
        return Step([down, _tool(up)], touches)
    return Step(
        [down, _tool(up, "--yes", "--set", f"{name}={value}")],
        [name, *(MEMORY_FACTS if name == "maxmemory" else touches)],
        lambda result: _is_in_force(result.after, name, str(value)),
        [down, _tool(up, "--set", f"{name}={min(map(str, look.values(name)))}")],
    )


def _is_closed(result: Result) -> bool:
    return result.after.facts["open"] == {False}


def scale(rng: Random, look: Look) -> Step | None:
    wanted = next((view.shape for view in look.members.values() if view.shape is not None), None)
    counts = look.facts["shape"]
    assert isinstance(counts, list)
    old = shards, replicas = (
        (len(counts), max(counts)) if wanted is None else (wanted.shards, wanted.replicas)
    )
    is_exact = counts == [replicas] * shards and len(look.members) - (
        ROUTER_PORT in look.members
    ) == shards * (1 + replicas)
    options = ["--shards", shards := rng.choice([each for each in (1, 2, 3) if each != shards])]
    if rng.random() < 0.4:
        shards, options = old[0], ["--replicas", replicas := 1 - min(replicas, 1)]
    if shards * (1 + replicas) > 4:
        return None
    # By its address, the command starts no node, and surplus ones stay replicas.
    is_remote = shards * (1 + replicas) < old[0] * (1 + old[1]) and rng.random() < 0.4
    where = f"-u redis://{OBSERVER.user}:{OBSERVER.password}@127.0.0.1:{look.ports('primary')[0]}"
    return Step(
        [_tool(f"scale {where if is_remote else '--dir DIR'}", *options)],
        ["members", "shape", *MEMORY_FACTS * (look.values("maxmemory") != {"0"}), "writable"],
        lambda result: (
            result.after.shape[0] == shards
            if is_remote
            else result.after.facts["shape"] == [replicas] * shards
        ),
        []
        if is_remote or not is_exact
        else [_tool("scale --dir DIR --shards", old[0], "--replicas", old[1])],
        may_refuse=look.values("maxmemory") != {"0"},
        taken=[max(look.members) + 1] * (rng.random() < 0.2),
    )


def rebalance(rng: Random, _look: Look) -> Step:
    return Step([_tool("rebalance CLUSTER --by", rng.choice(("slots", "keys", "memory")))])


def reports(rng: Random, look: Look) -> Step:
    line = rng.choice(
        ("advise --target 0.9", "advise --json", "audit --count 5", "audit --json", "namespace list")
    )
    if rng.random() < 0.6:
        return Step(
            [_tool(f"{rng.choice((line, line, 'status --failovers', 'namespace list --json'))} CLUSTER")],
            may_refuse="advise" in line,
        )

    def holds(result: Result) -> bool:
        said = json.loads(result.output)
        ports = sorted(parse_address(each["address"]).port for each in said["members"])
        return ports == look.facts["members"]

    return Step(
        [_tool("status CLUSTER --json")],
        holds=holds,
        may_refuse=len(look.members) > len(look.ports("primary", "replica", "router")),
    )


def delete(rng: Random, _look: Look) -> Step:
    pattern, count = rng.choice((("key:1?", 10), (r"key:[\x32-\x35]", 4), ("key:[2-5]", 4), ("none", 0)))
    return Step(
        [_tool("delete CLUSTER --yes --db 0 --match", pattern)],
        ["keys"],
        lambda result: (
            result.before.facts["keys"] != KEY_COUNT or result.after.facts["keys"] == KEY_COUNT - count
        ),
    )


def namespace(rng: Random, look: Look) -> Step | None:
    if b"shop" in look.facts["namespaces"]:  # type: ignore[operator]
        return Step(
            [_tool("namespace delete CLUSTER shop")],
            ["namespaces"],
            lambda result: not result.after.facts["namespaces"],
        )
    options = rng.choice(
        (
            "--maxmemory 200kb --yes",
            "--maxmemory 1.5gb --evict no",
            "--default-ttl 9000 --max-ttl 9000",
            "--max-ttl x",
        )
    )
    return Step(
        [_tool(f"namespace set CLUSTER shop --db 0 --prefix key: {options}")],
        ["namespaces", "keys"],
        lambda result: bool(result.after.facts["namespaces"]),
        [_tool("namespace delete CLUSTER shop")],
        may_refuse=options.endswith("x"),
    )


def backup_and_restore(_rng: Random, look: Look) -> Step:
    flushes = [_redis(port, "FLUSHALL") for port in look.ports("primary")]
    ways = ("", " --replace --db 0 --yes", " --without-keys --with-users --with-settings")
    restores = [_tool(f"restore CLUSTER --from LAST{options}") for options in ways]
    return Step([_tool("backup CLUSTER --no-encryption --to NEW"), *flushes, *restores])


def _backups(look: Look) -> Mapping[str, bool]:
    found = look.facts["backups"]
    assert isinstance(found, dict)
    return found


def automatic_backups(rng: Random, look: Look) -> Step | None:
    """First that of an earlier day, then today's."""
    if "snapshot-window" in _settings(look):
        return None
    if not _backups(look):
        return Step([Action("keep", ("automatic-2020-01-01",))], ["backups"])
    limit = rng.choice((1, 1, 2))
    window = "-".join(time.strftime("%H:%M", time.gmtime(time.time() + each)) for each in (-60, 7200))

    def holds(result: Result) -> bool:
        found = _backups(result.after)
        return not max(found).startswith("automatic-2020") and found[max(found)] and len(found) == limit

    action = _tool("config set CLUSTER snapshot-window", window, "snapshot-retention-limit", limit)
    return Step([action], ["settings", "backups", "snapshot-window", "snapshot-retention-limit"], holds)


def fetch_backup(rng: Random, look: Look) -> Step | None:
    if not (names := [name for name, is_whole in _backups(look).items() if is_whole]):
        return None
    name = rng.choice(names)
    if rng.random() < 0.5:
        return Step(
            [_tool("backups CLUSTER --to NEW --copy", name), _tool("restore CLUSTER --verify --from LAST")]
        )
    user = rng.choice((f"{OBSERVER.user}:{OBSERVER.password}", "viewer:v"))
    listing = _tool(
        f"backups --url redis://{user}@127.0.0.1:{look.ports('primary')[0]}", *["--json"] * rng.randrange(2)
    )
    return Step([listing], holds=lambda result: name in result.output, may_refuse="viewer" in user)


def users(rng: Random, look: Look) -> Step:
    """A rule for `default` is never taken back, so that a look shows that the cluster stores this user."""
    name, rule = rng.choice((("default", "-keys"), ("default", "-acl"), ("ann", "on"), ("ann", "+nothing")))
    return Step(
        [_redis(rng.choice(list(look.members)), "ACL SETUSER", name, rule)],
        ["users"],
        lambda result: len(result.after.facts["users"]) == 1,  # type: ignore[arg-type]
        may_refuse=rule == "+nothing",
    )


def rotate_password(rng: Random, look: Look) -> Step:
    """A new or first password as a script for Redis sets it, or the members' own with some left behind."""
    nodes = look.ports("primary", "replica")
    old, own = min(map(str, look.values("requirepass"))), MEMBERS_PASSWORD
    if len(look.members) > 1 and rng.random() < 0.5:
        port, user = nodes[0], f"ACL SETUSER {MEMBER_USER}"
        return Step(
            [
                _redis(port, user, ">next"),
                _redis(port, "CONFIG SET masterauth next"),
                _redis(port, f"TRY {user}", f"<{own}"),
            ],
            ["users", *_names("masterauth")],
            opposite=[
                _redis(port, user, f">{own}"),
                _redis(port, "CONFIG SET masterauth", own),
                _redis(port, user, "<next"),
            ],
            is_passing=True,
        )
    is_stored = re.search("-keys|-acl", str(look.facts["users"])) is not None  # requirepass is then refused
    is_open = look.facts["open"] == {True}

    def everywhere(name: str, value: str) -> list[Action]:
        return [_redis(port, "GRAPEVINE CONFIG LOCAL", name, value) for port in look.members]

    def rotation(masterauth: str, password: str) -> list[Action]:
        by_rule = [_redis(nodes[0], "ACL SETUSER default", f">{password}" if password else "nopass")]
        for_clients = by_rule if is_stored and is_open else everywhere("requirepass", password)
        return [*everywhere("masterauth", masterauth), *for_clients]

    touches = ["open", "users", *_names("masteruser", "masterauth", "requirepass")]
    return Step(
        rotation("new", "new"),
        touches,
        opposite=rotation(own, old),
        may_refuse=is_stored and not is_open,
        is_passing=True,
    )


def rotate_certificate(rng: Random, look: Look) -> Step | None:
    """The files are replaced. For a while the key may be unreadable, or not match the certificate."""
    if not look.certificates:
        return None
    return Step(
        [Action("certificate", rng.choice(((), ("unreadable",), ("key-first",))))],
        holds=lambda result: result.after.certificates.isdisjoint(look.certificates),
    )


def rotate_gossip_key(rng: Random, look: Look) -> Step:
    """As the manual says. A member that has kept the old key is lost to those that start later."""
    (path,) = map(str, look.values("gossip-key-file"))
    reloads = [_redis(port, "GRAPEVINE CONFIG LOCAL gossip-key-file", path) for port in look.members]
    new = rng.randbytes(32).hex()
    phases = (("OLD", new), (new, "OLD"), (new,))
    return Step([each for lines in phases for each in (Action("gossip-keys", lines), *reloads)])


def forget(rng: Random, look: Look) -> Step | None:
    if not (replicas := look.ports("replica")) or not look.facts["writable"]:
        return None
    port = rng.choice(replicas)
    return Step(
        [_redis(look.ports("primary")[0], "CLUSTER FORGET", look.members[port].id)],
        ["members", "shape", "backups", "writable"],
        lambda result: port not in result.after.members,
    )


def failover(rng: Random, look: Look) -> Step | None:
    if not (replicas := look.ports("replica")):
        return None
    port = rng.choice(replicas)
    return Step(
        [_redis(port, "CLUSTER FAILOVER")], holds=lambda result: port in result.after.ports("primary")
    )


def kill(rng: Random, look: Look) -> Step | None:
    if not (ports := look.ports("replica", "router")):
        return None
    port = rng.choice(ports)
    return Step(
        [Action("kill", port=port)],
        holds=lambda result: (
            port in result.after.members and result.after.members[port].pid != look.members[port].pid
        ),
    )


Draw = Callable[[Random, Look], Step | None]
DRAWS: Final[Mapping[str, Draw]] = {
    each.__name__: each
    for each in (
        *(config_set, config_at_once, config_get, restart, down_and_up, scale, rebalance, reports, delete),
        *(namespace, backup_and_restore, automatic_backups, fetch_backup, users, rotate_password, forget),
        *(failover, kill, rotate_certificate, rotate_gossip_key),
    )
}


def first_options(rng: Random) -> list[str]:
    """For `grapevine up`: a small cluster."""
    shards, replicas = rng.choice(((1, 1), (1, 1), (2, 0), (2, 0), (1, 2), (2, 1)))
    words = f"--shards {shards} --replicas {replicas} --port {FIRST_PORT} --set appendonly=yes".split()
    words += rng.choice((["--no-router"], ["--router-port", str(ROUTER_PORT)], ["--router-mode", "proxy"]))
    words += ["--auth"] * (rng.random() < 0.4) + ["--set", f"http-port={HTTP_PORT}"] * (rng.random() < 0.5)
    for user in (f"{OBSERVER.user} on >{OBSERVER.password} ~* &* +@all", "viewer on >v +@all -backup"):
        words += ["--set", f"user={user}"]
    return words + ["--tls"] * (rng.random() < 0.4)


def has_warned(output: str) -> bool:
    return re.search(r"warning|will (evict|refuse)", output) is not None
