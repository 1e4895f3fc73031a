"""The preset `--drop-in`: a new cluster that takes the place of one Redis.

It consists of ordinary settings and options, so nothing treats the running cluster in a special way.
"""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import replace
from pathlib import Path
from typing import TYPE_CHECKING, Final

from deploy.spec.plan import MEMCACHED, PROXY_PORT, ClusterKind, PlanError
from deploy.spec.settings import OF_DROP_IN, by_key, is_drop_in
from deploy.spec.shape import NO_ROUTER, UpOptions
from node.config.persistence_parameters import DEFAULT_SAVE_RULES
from node.config.redis_defaults import DEFAULTS

if TYPE_CHECKING:
    from deploy.local.record import ClusterRecord
    from node.config.config import Config

PRESET: Final = {
    **OF_DROP_IN,
    PROXY_PORT: "0",
    "spread-databases": "none",
    "save": DEFAULT_SAVE_RULES,  # 0.12 has another default, and may get this cluster back
    "maxmemory-policy": DEFAULTS["redis"]["maxmemory-policy"],
}


def preset_beside(settings: Sequence[str]) -> tuple[str, ...]:
    """The preset as `name=value`, without the parameters that the user's `settings` name.

    Raises:
        PlanError: they turn off what makes a drop-in.
    """
    given = by_key(settings)
    preset = tuple(f"{name}={value}" for name, value in PRESET.items() if name not in given)
    if not is_drop_in([*preset, *settings]):
        raise PlanError("--drop-in sets router-mode and router-hide-cluster: leave them out")
    return preset


def require_drop_in(settings: Sequence[str], directory: Path) -> None:
    """Raises PlanError if an existing cluster is no drop-in. The preset would hide its spread keys."""
    if not is_drop_in(settings):
        raise PlanError(
            f"--drop-in: the cluster in {directory} was made without it. Choose another --dir for a new"
            " cluster, or convert this one (docs/reference/drop-in.md)"
        )


def with_preset(options: UpOptions, known: ClusterRecord | None) -> UpOptions:
    """Completes the options of `up`. `known`: the existing cluster, which keeps its shape and settings.

    A drop-in never moves to the next free port: its clients would stay with the server that has theirs.

    Raises:
        PlanError: another option or the existing cluster contradicts --drop-in.
    """
    if options.drop_in:
        _refuse_contradictions(options)
        if known is None:
            return _for_new_cluster(_with_sentinel_port(options))
        require_drop_in(known.settings, options.directory)

    if known is None or known.kind is not ClusterKind.DROP_IN:
        return options
    if known.endpoints is None:
        options = _with_sentinel_port(options)
    return replace(options, router_port=known.router_port) if options.router_port is None else options


def _with_sentinel_port(options: UpOptions) -> UpOptions:
    """A drop-in has no endpoints in its record, so --sentinel-port becomes the parameter."""
    port = options.endpoints.sentinel
    return replace(options, settings=(*options.settings, f"sentinel-port={port}")) if port else options


def _for_new_cluster(options: UpOptions) -> UpOptions:
    if options.memcached_port and "spread-databases" not in by_key(options.settings):
        raise PlanError("--memcached-port: its clients need database 0 spread; add --set spread-databases=0")

    return replace(
        options,
        shards=1 if options.shards is None else options.shards,
        settings=(*preset_beside(options.settings), *options.settings),
    )


def _refuse_contradictions(options: UpOptions) -> None:
    for option, is_given in (
        ("--engine memcached", options.engine == MEMCACHED),
        ("--cluster-mode disabled", options.cluster_mode is False),
        ("--no-router", options.router_port == NO_ROUTER),
    ):
        if is_given:
            raise PlanError(f"--drop-in starts a Redis cluster behind a proxy: leave out {option}")


def port_of_redis(config: Config) -> int:
    """The port of a Redis with this configuration; its tls-port if it has both.

    Raises:
        PlanError: it has no TCP port.
    """
    if not (port := config.integer("tls-port") or config.integer("port")):
        raise PlanError("port 0: the router needs a TCP port; choose one with --router-port")
    return port
