"""What a command asks of a local cluster."""

from __future__ import annotations

from dataclasses import dataclass
from pathlib import Path
from typing import TYPE_CHECKING, Final

from client.topology import EndpointPorts
from deploy.spec.settings import NO_SETTINGS, SharedSettings

if TYPE_CHECKING:
    from node.config.config import Config
    from node.config.s3_url import Location

NO_ROUTER: Final = 0
ANY_PORT: Final = 0
NOWHERE: Final = EndpointPorts()


@dataclass(frozen=True, slots=True)
class GivenFile:
    """The file of --config.

    Attributes:
        lines: its settings, also those that --set overrides.
        config: the file, and then --set. It also has the parameters that processes cannot share.
    """

    path: Path
    lines: SharedSettings
    config: Config


@dataclass(frozen=True, slots=True)
class UpOptions:
    """The options of `up`, and those that `restart` and `scale` share. None for one that was not given."""

    directory: Path
    shards: int | None = None
    replicas: int | None = None
    port: int | None = None  # ANY_PORT: free ports for all processes
    router_port: int | None = None  # NO_ROUTER: none wanted
    settings: SharedSettings = NO_SETTINGS  # of --set
    file: GivenFile | None = None
    node_ports: tuple[int, ...] = ()  # only `scale` names them
    restart: bool = True
    log_bytes_max: int | None = None  # per process; 0: no limit
    zones: tuple[str, ...] = ()  # empty: keep the cluster's
    cluster_mode: bool | None = None
    endpoints: EndpointPorts = NOWHERE  # requested ports, with cluster mode disabled; 0: any free one
    auth: bool = False  # require a password from now on
    engine: str | None = None
    threads: int | None = None  # with MEMCACHED: processes behind one address
    routers: int | None = None  # behind the same ports
    memcached_port: int | None = None  # of the router; 0: none
    tls: bool = False  # require TLS on all connections from now on
    encrypts: bool = False  # encrypt files on disk from now on
    restore: tuple[Location, ...] = ()  # the backup that a new cluster begins with
    host: str | None = None  # the first address, if each process gets its own
    fork: bool = False  # fork the processes from a preloaded one
    drop_in: bool = False  # a new cluster gets the preset of deploy/drop_in/preset.py
    dry_run: bool = False  # only check the options, and describe the cluster
