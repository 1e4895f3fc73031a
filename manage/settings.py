"""The manager's startup settings, and the interface for capacity checks."""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import dataclass, field
from ipaddress import IPv4Network
from pathlib import Path
from typing import Final, Protocol

from deploy.local.access.tls_files import ca_file
from deploy.local.encryption_key import encryption_key
from manage.group_secrets import read_secret

USER_ID_FIELDS: Final = ("runAsUser", "runAsGroup", "fsGroup")
ACCOUNT: Final = "000000000000"
NETWORK: Final = IPv4Network("127.64.0.0/10")
PLACE_ADDRESSES: Final = 512  # for one group: its router, and its nodes with room to grow
SCALED_NODES_MAX: Final = (PLACE_ADDRESSES - 1) // 2  # the old and the new nodes both run for a while


@dataclass(frozen=True, slots=True)
class Kubernetes:
    """Settings for clusters in Kubernetes.

    Attributes:
        storage_class: for volumes; '': the default class.
        cluster_domain: the DNS suffix of Services.
        pull_secrets: the names of the Secrets for pulling the image.
        user_ids: runAsUser, runAsGroup and fsGroup of pods; Kubernetes assigns those that are missing.
            None: those of the manifests.
    """

    namespace: str
    image: str
    storage_class: str = ""
    cluster_domain: str = "cluster.local"
    pull_secrets: tuple[str, ...] = ()
    user_ids: Mapping[str, int] | None = None

    @property
    def domain(self) -> str:
        """Of the Services of this namespace."""
        return f"{self.namespace}.svc.{self.cluster_domain}"


@dataclass(frozen=True, slots=True)
class ManagerSettings:
    """The manager's startup settings.

    Attributes:
        directory: absolute path of the manager's state and clusters.
        secret: the password of the groups that have none of their own; see `secret_of`.
        region: the region in ARNs, and the prefix of zone names.
        network, cache_port: the address range and default port of cache nodes.
        strict_capacity: refuse nodes whose memory limits would exceed the machine's memory.
        key_file: the keys for encryption at rest; None: a file in `directory`.
        access_keys: secrets by access key.
        kubernetes: None: clusters are local processes.
        s3: buckets are in the store that the environment names, not in `directory`.
    """

    directory: Path
    secret: str
    region: str = "local"
    network: IPv4Network = NETWORK
    cache_port: int = 6379
    strict_capacity: bool = False
    key_file: Path | None = None
    access_keys: Mapping[str, str] = field(default_factory=dict, repr=False)
    kubernetes: Kubernetes | None = None
    url: str = ""  # where subscribers reach the API
    other_regions: tuple[str, ...] = ()  # for the secondaries of global datastores
    s3: bool = False

    @property
    def places(self) -> int:
        """How many groups there can be."""
        return self.network.num_addresses // PLACE_ADDRESSES

    def first_address(self, place: int) -> str:
        """The first address of a block. The network's own first address is unused."""
        return str(self.network[place * PLACE_ADDRESSES + 1])

    def group_directory(self, group_id: str) -> Path:
        return self.directory / "groups" / group_id

    def secret_of(self, group_id: str) -> str:
        """The password that the manager and a group's processes use with each other. Raises OSError."""
        return read_secret(self.directory, group_id) or self.secret

    def token_file(self, group_id: str) -> Path:
        """The path of a group's IAM key file."""
        return self.group_directory(group_id) / "iam-keys.json"

    def encryption_keys(self) -> Path:
        """The same for all groups, so that each can begin with a snapshot of another."""
        return self.key_file or encryption_key(self.directory)

    def ca_file(self) -> Path:
        """The CA certificate that clients of all groups trust."""
        return ca_file(self.directory)

    def snapshot_directory(self, folder: str) -> Path:
        return self.directory / "snapshots" / folder

    def bucket_path(self, arn: str) -> Path:
        """The file of `arn:aws:s3:::BUCKET/KEY`: it lies in DIR/buckets/BUCKET/KEY."""
        return self.directory / "buckets" / arn.rpartition(":::")[2]


class Machine(Protocol):
    """The capacity checks that precede accepting a request."""

    def memory_bytes(self) -> int:
        """The total memory."""

    def free_memory_bytes(self) -> int: ...

    def can_listen(self, host: str, port: int) -> bool:
        """Whether a member could have this port, and its bus port."""
