"""The preset `--drop-in`: a new cluster that takes the place of one Redis. No I/O."""

from __future__ import annotations

from collections.abc import Iterator
from dataclasses import replace
from pathlib import Path
from typing import TYPE_CHECKING, Final

from deploy.spec.edits import describe_changes
from deploy.spec.options import ANY_PORT, NO_ROUTER, UpOptions
from deploy.spec.plan import MEMCACHED, PROXY_PORT, PlanError
from deploy.spec.settings import HIDING_THE_CLUSTER, SharedSettings
from node.config.persistence_parameters import DEFAULT_SAVE_RULES
from node.config.redis_defaults import DEFAULTS
from node.config.security_parameters import SENT_BY_PROXIES, rename_pairs

if TYPE_CHECKING:
    from deploy.spec.facts import Facts
    from node.config.config import Config

PRESET: Final = {
    **HIDING_THE_CLUSTER,
    PROXY_PORT: "0",
    "spread-databases": "none",
    "save": DEFAULT_SAVE_RULES,
    "maxmemory-policy": DEFAULTS["redis"]["maxmemory-policy"],
}
PORTS: Final = ("port", "tls-port")
REDIS_PORT: Final = 6379


def preset_beside(settings: SharedSettings) -> SharedSettings:
    """The preset, without the parameters that the user's `settings` name.

    Raises:
        PlanError: they turn off what makes a drop-in.
    """
    preset = SharedSettings.of(PRESET).without(settings.values)
    if not preset.then(*settings).hides_cluster:
        raise PlanError("--drop-in sets router-mode and router-hide-cluster: leave them out")
    return preset


def require_drop_in(settings: SharedSettings, directory: Path) -> None:
    """Raises PlanError if an existing cluster is no drop-in. The preset would hide its spread keys."""
    if not settings.hides_cluster:
        raise PlanError(
            f"--drop-in: the cluster in {directory} was made without it. Choose another --dir for a new"
            " cluster, or convert this one (docs/reference/drop-in.md)"
        )


def check_drop_in(facts: Facts) -> None:
    """Raises PlanError if another option, or the existing cluster, contradicts --drop-in."""
    options = facts.options
    for option, is_given in (
        ("--engine memcached", options.engine == MEMCACHED),
        ("--cluster-mode disabled", options.cluster_mode is False),
        ("--no-router", options.router_port == NO_ROUTER),
    ):
        if is_given:
            raise PlanError(f"--drop-in starts a Redis cluster behind a proxy: leave out {option}")

    if facts.known is not None:
        require_drop_in(facts.known.settings, options.directory)
        return

    given = options.settings if options.file is None else options.file.lines.then(*options.settings)
    preset_beside(given)
    if options.memcached_port and not given.has("spread-databases"):
        raise PlanError("--memcached-port: its clients need database 0 spread; add --set spread-databases=0")


def as_one_server(facts: Facts, options: UpOptions) -> tuple[UpOptions, list[str]]:
    """The options of a drop-in's start with the port that Redis would have, and notes. Raises PlanError."""
    known = facts.known
    if options.endpoints.sentinel and (known is None or known.endpoints is None):
        sentinel_port = f"sentinel-port={options.endpoints.sentinel}"  # a drop-in's record has no endpoints
        options = replace(options, settings=options.settings.then(sentinel_port))

    config = None if options.file is None else options.file.config
    notes = [] if config is None else list(_renames_at_nodes(config))
    chooses_port = options.router_port is not None or options.port == ANY_PORT
    if known is None:
        if not chooses_port:
            options = replace(options, router_port=REDIS_PORT if config is None else port_of_redis(config))
        return replace(options, shards=1 if options.shards is None else options.shards), notes

    last, now = facts.file.last, facts.file.now
    if config is None or now is None or not facts.occasion.is_cold:
        return options, notes

    before = {} if last is None else last.own
    if before:
        notes += (f"{now.path}: {each}" for each in describe_changes(before, now.own, PRESET))
        if before["dir"] != now.own["dir"]:
            notes.append(f"warning: the drop-in goes on with its data in {options.directory}")

    is_edited = bool(before) and any(before[name] != now.own[name] for name in PORTS)
    if is_edited and not chooses_port:
        return replace(options, router_port=port_of_redis(config)), notes

    port = options.router_port or known.router_port
    named = config.integer("tls-port") or config.integer("port")
    is_newly_named = is_edited or (not before and not config.given.isdisjoint(PORTS))
    if is_newly_named and named != port:
        notes.append(f"warning: the port is {port}, not {named} of {now.path}: --router-port moves it")
    return options, notes


def ports_that_wait(facts: Facts) -> list[str]:
    """A warning for each edited port, which a rolling restart cannot change."""
    file, now = facts.options.file, facts.file.now
    if file is None or now is None or not (facts.file.is_read and now.own):
        return []
    edited = (name for name in PORTS if now.own[name] != file.config.show(name))
    return [f"warning: {name} stays {now.own[name]} until grapevine down and up" for name in edited]


def port_of_redis(config: Config) -> int:
    """The port of a Redis with this configuration; its tls-port if it has both.

    Raises:
        PlanError: it has no TCP port.
    """
    if not (port := config.integer("tls-port") or config.integer("port")):
        raise PlanError("port 0: the router needs a TCP port; choose one with --router-port")
    return port


def _renames_at_nodes(config: Config) -> Iterator[str]:
    names = {old.lower() for old, _ in rename_pairs(config.text("rename-command"))}
    if needed := sorted(names & SENT_BY_PROXIES):
        yield (
            f"warning: rename-command: the router needs {', '.join(needed).upper()}, so only its own port"
            " refuses that. ACL rules also cover scripts and the nodes' ports"
        )
