"""Scenario files. A TOML file gives ranges of options, and the seed picks the values.

    about = "a description in one line"
    safety_ms = [20000, 30000]      # how long faults are injected
    liveness_ms = 15000             # how soon after healing everything must work
    durability = ["async", "quorum"]  # one is drawn; async when missing
    recovery = true                 # in the end a majority of the voters is lost, and the rest recovers
    then_death = true               # after the healing, one process dies (aftermath.py)
    failovers_max = 0               # more failovers are a violation; no limit when missing
    full_syncs_max = 0              # the same for full syncs after the setup, in runs without restarts

    [cluster]                       # any number may be a range to draw from
    nodes = 6
    shards = 3
    voters = 5
    follower_shards = 2             # of a second cluster that follows this one; none when missing
    followers = 2                   # clusters among which switches move the writes; none when missing
    redis_source = true             # their first source is a model of Redis; drawn when missing
    one_machine = true              # or false; drawn when missing

    [clients]                       # each sends one request at a time, with pauses
    count = 6
    rest_ms = [20, 80]
    value_bytes = 400               # the minimum size of a written value
    moved_only = true               # an error other than MOVED, or a lost connection, is a violation
    wait_ms_max = 200               # so is an operation that takes longer
    write_gap_ms_max = 2000         # and a shard that acknowledges no write for longer
    patience_ms = [300, 1500]       # the timeout of an operation
    tagged = true                   # they write keys with tags, and invalidate those
    tagged_stay = true              # they invalidate in turn, and any other loss of a key is a violation
    deletes = 0.5                   # the probability that they also delete, and the ledger checks them
    cache = 0.5                     # the probability of full nodes, expiry and reads at replicas
    lasts_ms = [500, 5000]          # the TTL of each client's own keys; no such keys when missing

    [clocks]                        # drawn for each machine
    spread_ms = 100000              # the largest offset
    drift_ppm = 500                 # the largest drift, in either direction

    [settings]                      # parameters of the nodes
    repl-backlog-size = "16kb"
    appendfsync = ["always", "no"]  # one of these

    [network]
    delay_ms = [1, 3]
    loss = [0.0, 0.05]

    [[fault]]                       # any number of them
    kind = "kill"                   # chaos/sim/faults.py lists them
    chance = 0.2                    # the probability that a run has this fault; 1 when missing
    group = "voters"                # a run has at most one fault of a group
    target = "primary"              # or "replica", or "any"
    every_ms = [3000, 6000]         # pause before each one
    for_ms = [200, 4000]            # how long each one lasts
    lose_disk = 0.2                 # kill: the probability of losing the disk, at most once per run
    torn = true                     # the lost disk is damaged instead of empty
    between = "replicas"            # cut: the target and its "replicas", the "others" or "everybody";
                                    # "replicas-from-all": its replicas and all the rest
    direction = ["in", "out"]       # drawn from these and "both", which is the default
    traffic = ["votes", "gossip"]   # and "replication"; all when missing
    reject = true                   # connections are reset; else packets vanish
    noticed_ms_max = 2500           # both ends must have dropped a cut replication link by then
    caught_up_ms_max = 1500         # replicas must have caught up this long after the cut ends

Unknown keys are refused: a misspelt fault would silently never happen.
"""

import tomllib
from collections.abc import Mapping
from dataclasses import dataclass, replace
from pathlib import Path
from random import Random
from typing import Final

from chaos.sim.network import TRAFFIC, Weather

DIRECTORY: Final = Path(__file__).parent.parent / "scenarios"
ANY_NUMBER: Final = 1 << 30
DURABILITIES: Final = ("async", "quorum", "fsync")
KINDS: Final = (
    "kill", "freeze", "kill-in-turn", "freeze-in-turn", "kill-many", "kill-voters", "partition", "one-way",
    "swizzle", "cut-link", "cut-voters", "reset", "set-clock", "slow-disk", "disk-errors", "move",
    "firewall", "busy-disks", "old-disk", "lost-fsync", "hand-over", "give-back", "force", "change-voters",
    "leave", "replace", "remove", "kill-all", "power", "power-of-shard", "data-full", "data-errors",
    "data-lies", "rot", "migrate", "reshape", "reshard", "cut", "restart-empty", "slow-processors",
    "setting", "save", "restart-changed", "restart-shard", "slow-feed", "durability", "flush", "backup",
    "reshard-partly", "reshard-undone", "fix", "take-slot", "freeze-in-catch-up", "overload",
    "slow-link", "far-link", "restart-smaller", "blip", "hiccup", "freeze-all",
)  # fmt: skip
MOVING: Final = frozenset({"migrate", "reshard", "reshape", "reshard-partly", "reshard-undone", "take-slot"})
NEED_LEDGER: Final = MOVING | {"flush", "backup", "durability"}
FULL_CACHE: Final = ("maxmemory=32kb", "maxmemory-policy=volatile-lru")  # see cache_workload.py
SMALLER_MAXMEMORY: Final = "maxmemory=16kb"
BETWEEN: Final = ("replicas", "others", "everybody", "replicas-from-all")
TARGETS: Final = ("primary", "replica", "any")


class BadScenario(Exception):
    """A scenario file that cannot be run. The text names the file and the key."""


@dataclass(frozen=True, slots=True)
class CutOptions:
    """The options of a `cut` fault; see the module's docstring. A bound of 0 is not checked."""

    between: str = "replicas"
    directions: tuple[str, ...] = ("both",)
    traffic: tuple[str, ...] = TRAFFIC
    reject: bool = False
    noticed_ms_max: int = 0
    caught_up_ms_max: int = 0


@dataclass(frozen=True, slots=True)
class Fault:
    """A fault that repeats during the safety phase. Both times are drawn anew for each repetition."""

    kind: str
    target: str
    every_ms: tuple[int, int]
    for_ms: tuple[int, int]
    lose_disk: float
    torn: bool
    cut: CutOptions = CutOptions()


@dataclass(frozen=True, slots=True)
class Options:
    """The options of one run, after all random choices."""

    scenario: str
    nodes: int
    shards: int
    voters: int
    safety_ms: int
    liveness_ms: int
    failovers_max: int
    durability: str
    one_machine: bool
    clients: int
    rest_ms: tuple[int, int]
    value_bytes: int
    lasts_ms: tuple[int, int]
    tagged: bool
    tagged_stay: bool
    moved_only: bool
    wait_ms_max: int
    write_gap_ms_max: int
    patience_ms: tuple[int, int]
    settings: tuple[str, ...]
    clocks: tuple[tuple[int, int], ...]
    weather: Weather
    faults: tuple[Fault, ...]
    full_syncs_max: int = ANY_NUMBER
    follower_shards: int = 0
    followers: int = 0
    redis_source: bool = False
    recovery: bool = False
    then_death: bool = False
    deletes: bool = False
    cache: bool = False

    @property
    def kinds(self) -> frozenset[str]:
        return frozenset(fault.kind for fault in self.faults)

    def __str__(self) -> str:
        weather = self.weather
        faults = " ".join(
            f"{fault.kind}({fault.target} every {fault.every_ms[0]}-{fault.every_ms[1]} ms"
            f" for {fault.for_ms[0]}-{fault.for_ms[1]} ms"
            + (f" lose-disk {fault.lose_disk})" if fault.lose_disk else ")")
            for fault in self.faults
        )
        return (
            f"nodes={self.nodes} shards={self.shards} voters={self.voters} safety_ms={self.safety_ms}"
            f" liveness_ms={self.liveness_ms} durability={self.durability} clients={self.clients}"
            f" rest_ms={self.rest_ms[0]}-{self.rest_ms[1]}"
            + (f" lasts_ms={self.lasts_ms[0]}-{self.lasts_ms[1]}" if self.lasts_ms[1] else "")
            + (f" follower_shards={self.follower_shards}" if self.follower_shards else "")
            + (f" followers={self.followers} redis_source={self.redis_source}" if self.followers else "")
            + (" recovery" if self.recovery else "")
            + (" deletes" if self.deletes else "")
            + (" cache" if self.cache else "")
            + (" tagged" if self.tagged else "")
            + f" one_machine={'yes' if self.one_machine else 'no'}"
            f" settings={','.join(self.settings) or 'none'}"
            f" clocks={','.join(f'{ahead:+d}{drift:+d}ppm' for ahead, drift in self.clocks)}"
            f" delay_ms={weather.delay_ms[0]}-{weather.delay_ms[1]} loss={weather.loss:.3f}"
            f" duplicate={weather.duplicate:.3f} late={weather.late:.3f} faults: {faults or 'none'}"
        )


def names() -> tuple[str, ...]:
    """The names of all scenarios."""
    return tuple(sorted(path.stem for path in DIRECTORY.glob("*.toml")))


def draw(name: str, rng: Random) -> Options:
    """Reads a scenario, and draws a value for each option that it leaves open.

    Raises:
        BadScenario: the scenario does not exist, or its file is invalid.
    """
    path = DIRECTORY / f"{name}.toml"
    if name not in names():
        raise BadScenario(f"no scenario is called {name!r}; there are {', '.join(names())}")
    return draw_from(name, tomllib.loads(path.read_text()), rng)


def draw_from(name: str, content: Mapping[str, object], rng: Random) -> Options:
    """Like `draw`, from a file's parsed content."""
    top = _Table(name, "", content, rng)
    cluster = _Table(name, "cluster.", top.table("cluster"), rng)
    network = _Table(name, "network.", top.table("network"), rng)
    top.text("about", None)
    clients = _Table(name, "clients.", top.table("clients"), rng)
    clocks = _Table(name, "clocks.", top.table("clocks"), rng)
    spread_ms, drift_ppm = clocks.whole("spread_ms"), clocks.whole("drift_ppm")
    nodes = cluster.integer("nodes", 6)
    followers = cluster.integer("followers", None) if cluster.has("followers") else 0
    settings = top.table("settings")
    options = Options(
        scenario=name,
        nodes=nodes,
        shards=cluster.integer("shards", 3),
        voters=cluster.integer("voters", 5),
        safety_ms=top.integer("safety_ms", None),
        liveness_ms=top.integer("liveness_ms", None),
        durability=rng.choice(top.words("durability", DURABILITIES, ("async",))),
        failovers_max=top.whole("failovers_max", ANY_NUMBER),
        full_syncs_max=top.whole("full_syncs_max", ANY_NUMBER),
        one_machine=cluster.flag("one_machine", default=None),
        clients=clients.integer("count", 6),
        rest_ms=clients.span("rest_ms", (20, 80)),
        value_bytes=clients.whole("value_bytes"),
        lasts_ms=clients.span("lasts_ms", (0, 0)),
        tagged=clients.flag("tagged"),
        tagged_stay=clients.flag("tagged_stay"),
        moved_only=clients.flag("moved_only"),
        wait_ms_max=clients.whole("wait_ms_max", ANY_NUMBER),
        write_gap_ms_max=clients.whole("write_gap_ms_max", ANY_NUMBER),
        patience_ms=clients.span("patience_ms", (300, 1500)),
        settings=tuple(
            f"{key}={rng.choice(value) if isinstance(value, list) else value}"
            for key, value in settings.items()
        ),
        clocks=tuple((rng.randint(0, spread_ms), rng.randint(-drift_ppm, drift_ppm)) for _ in range(nodes)),
        weather=Weather(
            network.span("delay_ms", (1, 3)),
            network.chance("loss"),
            network.chance("duplicate"),
            network.chance("late"),
        ),
        faults=_faults(name, top.tables("fault"), rng),
        follower_shards=cluster.integer("follower_shards", None) if cluster.has("follower_shards") else 0,
        followers=followers,
        redis_source=bool(followers) and cluster.flag("redis_source", default=None),
        recovery=top.flag("recovery"),
        then_death=top.flag("then_death"),
    )
    if clients.has("deletes"):
        deletes = rng.random() < clients.chance("deletes") or bool(options.kinds & NEED_LEDGER)
        options = replace(options, deletes=deletes)
    if (
        clients.has("cache") and rng.random() < clients.chance("cache")
    ) or "restart-smaller" in options.kinds:
        options = replace(options, cache=True, settings=(*FULL_CACHE, *options.settings))
    if options.durability == "fsync" and "appendonly=no" in options.settings:
        settings_left = (each for each in options.settings if each != "appendonly=no")
        options = replace(options, settings=(*settings_left, "appendonly=yes"))
    for table in (top, cluster, network, clients, clocks):
        table.refuse_rest()
    if not 1 <= options.shards <= options.nodes or not 1 <= options.voters <= min(7, options.nodes):
        raise BadScenario(f"scenario {name}: {options.shards} shards and {options.voters} voters"
                          f" do not fit {options.nodes} nodes")  # fmt: skip
    return options


def _faults(name: str, contents: list[Mapping[str, object]], rng: Random) -> tuple[Fault, ...]:
    """The faults that this run has."""
    groups: dict[str, list[Fault]] = {}
    for number, content in enumerate(contents):
        table = _Table(name, "fault.", content, rng)
        is_drawn = not table.has("chance") or rng.random() < table.chance("chance")
        group, fault = table.text("group", None, str(number)), _fault(table, content)
        if is_drawn:
            groups.setdefault(group, []).append(fault)
    return tuple(each[0] if len(each) == 1 else rng.choice(each) for each in groups.values())


def _fault(table: _Table, content: Mapping[str, object]) -> Fault:
    fault = Fault(
        table.text("kind", KINDS),
        table.text("target", TARGETS, "any"),
        table.span("every_ms", None),
        table.span("for_ms", None),
        table.chance("lose_disk"),
        table.flag("torn"),
        _cut(table) if content.get("kind") == "cut" else CutOptions(),
    )
    table.refuse_rest()
    return fault


def _cut(table: _Table) -> CutOptions:
    return CutOptions(
        table.text("between", BETWEEN),
        table.words("direction", ("in", "out", "both"), ("both",)),
        table.words("traffic", TRAFFIC, TRAFFIC),
        table.flag("reject"),
        table.whole("noticed_ms_max"),
        table.whole("caught_up_ms_max"),
    )


class _Table:
    """Typed access to one TOML table. It tracks the keys that were never read."""

    def __init__(self, name: str, prefix: str, content: Mapping[str, object], rng: Random) -> None:
        self._where, self._left, self._rng = f"scenario {name}: {prefix}", dict(content), rng

    def _bad(self, key: str, wanted: str, value: object) -> BadScenario:
        return BadScenario(f"{self._where}{key} = {value!r}: must be {wanted}")

    def has(self, key: str) -> bool:
        return key in self._left

    def table(self, key: str) -> Mapping[str, object]:
        value = self._left.pop(key, {})
        if not isinstance(value, dict):
            raise self._bad(key, "a table", value)
        return value

    def tables(self, key: str) -> list[Mapping[str, object]]:
        value = self._left.pop(key, [])
        if not isinstance(value, list) or not all(isinstance(item, dict) for item in value):
            raise self._bad(key, "tables, [[...]]", value)
        return list(value)

    def text(self, key: str, allowed: tuple[str, ...] | None, default: str = "") -> str:
        value = self._left.pop(key, default)
        if not isinstance(value, str) or (allowed is not None and value not in allowed):
            raise self._bad(key, "one of " + ", ".join(allowed) if allowed else "text", value)
        return value

    def words(self, key: str, allowed: tuple[str, ...], default: tuple[str, ...]) -> tuple[str, ...]:
        value = self._left.pop(key, list(default))
        if not isinstance(value, list) or not all(word in allowed for word in value):
            raise self._bad(key, "a list of " + ", ".join(allowed), value)
        return tuple(value)

    def span(self, key: str, default: tuple[int, int] | None) -> tuple[int, int]:
        """A range that is kept as a range, so that each use can draw from it."""
        value = self._left.pop(key, None)
        if value is None and default is not None:
            return default
        if isinstance(value, list) and len(value) == 2 and all(type(item) is int for item in value):
            low, high = value
            if 0 <= low <= high:
                return low, high
        raise self._bad(key, "[least, most], whole ms", value)

    def integer(self, key: str, default: int | None) -> int:
        """A number, or one drawn from a range."""
        value = self._left.pop(key, default)
        if type(value) is int and value > 0:
            return value
        if isinstance(value, list):
            self._left[key] = value
            low, high = self.span(key, None)
            return self._rng.randint(low, high)
        raise self._bad(key, "a number above 0 or [least, most]", value)

    def flag(self, key: str, default: bool | None = False) -> bool:
        """A boolean; `default` if it is missing. With `default` None, a missing value is drawn."""
        value = self._left.pop(key, self._rng.random() < 0.5 if default is None else default)
        if isinstance(value, bool):
            return value
        raise self._bad(key, "true or false", value)

    def whole(self, key: str, default: int = 0) -> int:
        """A number of at least 0."""
        value = self._left.pop(key, default)
        if type(value) is int and value >= 0:
            return value
        raise self._bad(key, "a whole number of at least 0", value)

    def chance(self, key: str) -> float:
        """A probability, or one drawn from a range; 0 when missing."""
        value = self._left.pop(key, 0.0)
        low, high = value if isinstance(value, list) and len(value) == 2 else (value, value)
        if isinstance(low, float) and isinstance(high, float) and 0 <= low <= high <= 1:
            return self._rng.uniform(low, high) if low < high else low
        raise self._bad(key, "0.0 to 1.0 or [least, most]", value)

    def refuse_rest(self) -> None:
        for key, value in self._left.items():
            raise BadScenario(f"{self._where}{key} = {value!r}: no such key")
