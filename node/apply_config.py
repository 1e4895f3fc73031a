"""Applies parameters to the engine, the pump and the ACL users: at the start and at each CONFIG SET.

Nodes and routers share this code.
"""

import logging
from collections.abc import Callable, Iterable
from functools import partial
from typing import TYPE_CHECKING

from node.acl.certificate_login import watch_certificate_logins
from node.acl.log import AclLog
from node.acl.rules import RuleError
from node.acl.users import Users
from node.commands.client import describe
from node.config.compaction_parameters import COMPACTION_PARAMETERS
from node.config.config import Config, StartError
from node.config.module_parameters import MODULE_PARAMETERS
from node.config.parameters import COLLECTION_LIMITS
from node.config.security_parameters import rename_pairs
from node.context import ProcessContext
from node.engine.forecast.forecast import set_forecast
from node.engine.memory.checkpoints import set_debug_halts
from node.engine.requests.engine import Engine
from node.engine.scripts.scripts import scripts_in
from node.engine.sockets.pump import Pump
from node.network.client_networks import ClientNetworks
from node.network.listeners import allow_clients
from node.network.overflow import Overflow, watch_priority

if TYPE_CHECKING:
    from node.engine.requests.registry import Command

log = logging.getLogger("grapevine.node")


def watch_config(
    config: Config,
    engine: Engine,
    pump: Pump,
    members: Callable[[], Iterable[str]] = tuple,
    *,
    holds_keys: bool = True,
    reserved: int = 0,
) -> None:
    """Applies the parameters of the engine and the pump, now and at each CONFIG SET.

    Args:
        members: returns the hosts of the cluster's members.
        holds_keys: False on a router. Compaction would only return the pages that its next requests need.
        reserved: descriptors that clients must leave free, besides those that every process needs.
    """

    def output_limits(_value: object) -> None:
        normal = config.output_limits()["normal"]
        pump.output_hard_limit_bytes = normal.hard_bytes
        pump.output_soft_limit_bytes = normal.soft_bytes
        pump.output_soft_limit_s = normal.soft_s
        pubsub = config.output_limits()["pubsub"]
        pump.pubsub_hard_limit_bytes = pubsub.hard_bytes
        pump.pubsub_soft_limit_bytes = pubsub.soft_bytes
        pump.pubsub_soft_limit_s = pubsub.soft_s
        engine.push_limit_bytes = pubsub.hard_bytes

    def check_clients() -> None:
        wanted = config.integer("maxclients")
        if wanted > pump.max_clients and allow_clients(wanted, reserved) < wanted:
            raise ValueError(
                "The operating system is not able to handle the specified number of clients, try with"
                f" {allow_clients(wanted, reserved)}"
            )

    def watch_setting(name: str, target: object, attribute: str) -> None:
        config.on_change(name, partial(setattr, target, attribute))

    config.on_change(
        "proto-max-bulk-len", lambda _: engine.set_limits(bulk_len_max=config.integer("proto-max-bulk-len"))
    )
    config.on_change("client-output-buffer-limit", output_limits)
    observer = engine.observer
    config.on_change(
        "notify-keyspace-events", lambda _: observer.notify(config.text("notify-keyspace-events"))
    )
    config.on_change(
        "tracking-table-max-keys",
        lambda _: observer.tracking.set_key_count_max(config.integer("tracking-table-max-keys")),
    )
    pump.max_clients = allow_clients(config.integer("maxclients"), reserved)
    if pump.max_clients < config.integer("maxclients"):
        log.warning(
            "maxclients %d is more than the system allows: %d clients are accepted; raise the limit on open"
            " files (ulimit -n)",
            config.integer("maxclients"),
            pump.max_clients,
        )
        config.settle("maxclients", pump.max_clients)
    config.require(["maxclients"], check_clients, now=False)
    watch_setting("maxclients", pump, "max_clients")
    pump.overflow = Overflow(config, pump, reserved)
    watch_priority(config, pump)
    networks = ClientNetworks(config, members)
    config.on_change(
        "client-allow", lambda _: setattr(pump, "admits", networks.admits if networks.given else None)
    )
    watch_setting("timeout", pump, "idle_timeout_s")
    watch_setting("tcp-keepalive", pump, "keepalive_s")
    watch_setting("client-query-buffer-limit", pump, "query_buffer_limit_bytes")
    watch_setting("look-before-sleep-us", pump, "busy_poll_us_max")
    scripts = scripts_in(engine)
    watch_setting("busy-reply-threshold", scripts, "busy_after_ms")
    watch_setting("script-memory-limit", scripts, "memory_limit_bytes")
    watch_eviction(config, engine)
    config.on_change(
        "cluster-slot-stats-enabled",
        lambda _: engine.measure_slots(config.flag("cluster-slot-stats-enabled")),
    )
    limit_collections(engine, config)
    watch_compaction(engine, config, wanted=holds_keys)
    config.on_change("import-mode", lambda _: engine.set_import_mode(config.flag("import-mode")))
    watch_setting("close-on-replica-write", engine, "close_on_replica_write")
    watch_setting("cluster-allow-reads-when-down", engine, "reads_when_down")


def watch_eviction(config: Config, engine: Engine) -> None:
    """Applies `maxmemory` and its policy."""
    evictor = engine.evictor
    config.on_change("maxmemory", lambda _: evictor.set_limit(config.integer("maxmemory")))
    config.on_change("maxmemory-policy", lambda _: evictor.set_policy(config.text("maxmemory-policy")))
    config.on_change("maxmemory-samples", lambda _: evictor.set_samples(config.integer("maxmemory-samples")))
    frequency = ("lfu-log-factor", "lfu-decay-time")
    config.watch(frequency, lambda: evictor.set_frequency(*map(config.integer, frequency)))


def watch_forecast(config: Config, engine: Engine) -> None:
    """Applies `hit-ratio-forecast` to a node. Call it after `watch_config`, which sets the evictor."""
    # The forecast reads the evictor, which takes a change one parameter at a time.
    for name in ("hit-ratio-forecast", "maxmemory", "maxmemory-policy"):
        config.watch([name], lambda: set_forecast(engine, config.flag("hit-ratio-forecast")))


def watch_renames(config: Config, engine: Engine) -> None:
    """Applies `rename-command` and `rename-commands` to a process whose command table is complete.

    Raises:
        StartError: the value names an unknown command, or a new name that is taken.
    """
    at_start = _renamed_at_start(config, engine)

    def wanted() -> dict[bytes, Command | None]:
        words = config.text("rename-commands").lower().split()
        renamed = dict(at_start)
        for old, new in zip(words[::2], words[1::2], strict=True):
            command = engine.registry.get(old)
            if command is None or "|" in old:
                raise ValueError(f"there is no command '{old}' to rename")
            if old.encode() in renamed:
                raise ValueError(f"'{old}' is renamed twice")
            if engine.registry.get(new) is not None or new.encode() in renamed:
                raise ValueError(f"the name '{new}' is taken: choose another one for '{old}'")
            renamed[old.encode()] = None
            if new != "blocked":
                renamed[new.encode()] = command
        return renamed

    def exempt(_value: object) -> None:
        name = config.text("masteruser")
        engine.members_user = None if name in ("", "default") else name.encode()  # `default` is every client

    config.on_change("masteruser", exempt)
    try:
        config.on_change("rename-commands", lambda _: setattr(engine, "renamed", wanted() or None))
    except ValueError as reason:
        raise StartError(f"rename-commands: {reason}") from None
    config.require(["rename-commands"], wanted, now=False)


def _renamed_at_start(config: Config, engine: Engine) -> dict[bytes, Command | None]:
    """Applies the `rename-command` lines in order, so a later line may reuse a name that was freed."""
    renamed: dict[bytes, Command | None] = {}

    def find(name: str) -> Command | None:
        known = engine.registry.get(name) if name.isascii() and "|" not in name else None
        return renamed.get(_lower_bytes(name), known)

    for old, new in rename_pairs(config.text("rename-command")):
        command = find(old)
        if command is None:
            raise StartError(f"rename-command: there is no command '{old}' to rename")
        renamed[_lower_bytes(old)] = None
        if new and find(new) is not None:
            raise StartError(f"rename-command: the new name of '{old}' is taken: choose another one")
        if new:
            renamed[_lower_bytes(new)] = command
    return renamed


def _lower_bytes(name: str) -> bytes:
    return name.encode("utf-8", "surrogateescape").lower()


def limit_collections(engine: Engine, config: Config) -> None:
    """Applies the limits and defaults of the data types."""
    for name in (*COLLECTION_LIMITS, *(parameter.name for parameter in MODULE_PARAMETERS)):
        config.on_change(name, partial(engine.keyspace.set_collection_limit, name))


def watch_compaction(engine: Engine, config: Config, *, wanted: bool = True) -> None:
    """Applies the parameters of compaction, now and at each change."""

    def configure() -> None:
        engine.compactor.configure(
            enabled=wanted and config.flag("activedefrag"),
            ignore_bytes=config.integer("active-defrag-ignore-bytes"),
            lower_percent=config.integer("active-defrag-threshold-lower"),
            upper_percent=config.integer("active-defrag-threshold-upper"),
            effort_min_percent=config.integer("active-defrag-cycle-min"),
            effort_max_percent=config.integer("active-defrag-cycle-max"),
            slice_elements=config.integer("active-defrag-max-scan-fields"),
        )
        engine.set_debug_compaction(config.integer("debug-compaction"))
        set_debug_halts(config.integer("debug-halts"))

    config.watch((each.name for each in COMPACTION_PARAMETERS), configure)


def users_of(process: ProcessContext) -> Users:
    """Builds the ACL users from the configuration. The engine's command table must be complete.

    Raises:
        StartError: the configuration or the aclfile defines an invalid user.
    """
    refusals = AclLog(
        lambda: process.clock_us() // 1000, lambda session: describe(session, process.engine.monotonic_now_ms)
    )
    refusals.on_forbidden = process.audit.denied
    try:
        users = Users(process.engine, process.pump, process.config, refusals)
    except RuleError as reason:
        raise StartError(str(reason)) from None
    watch_certificate_logins(process.config, users.certify, process.pump)
    return users
