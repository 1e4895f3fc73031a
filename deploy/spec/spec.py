"""All that a start or a change of a local cluster is to bring about. deploy/launch/resolve.py makes it."""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import dataclass
from typing import TYPE_CHECKING

from deploy.spec.settings import NO_SETTINGS, SharedSettings

if TYPE_CHECKING:
    from deploy.spec.facts import Backup, DropInTls, FollowedFile
    from deploy.spec.plan import ClusterPlan
    from deploy.spec.users import UserEdits


@dataclass(frozen=True, slots=True)
class Tls:
    """
    Attributes:
        is_on: the processes accept only TLS.
        of_owner: set if the TLS lines of a redis.conf govern the clients.
    """

    is_on: bool = False
    of_owner: DropInTls | None = None


@dataclass(frozen=True, slots=True)
class Ending:
    """What a cold start makes of the changes that commands have stored in the cluster.

    Attributes:
        settings, users: the names of those that end.
        revision: that of the stored settings. A later decision is not concerned.
        kept: those that an earlier version has let last, by key.
    """

    settings: tuple[str, ...]
    users: tuple[str, ...]
    revision: int
    kept: Mapping[str, str]


@dataclass(frozen=True, slots=True, kw_only=True)
class Spec:
    """
    Attributes:
        plan: the shape, the processes with their ports and directories, and the parsed `config`.
        named: the settings that this command gives, by --config or --set, and that take effect.
        file: what to record of the configuration file; None if the cluster follows none.
        displaced: the keys whose stored setting gives way to `named`.
        ending: None if what commands have changed stays.
        users: None if they stay as they are.
        password: that of --auth, from this start or an earlier one; '' for none.
        backup: the data to import.
        notes: for the user.
    """

    plan: ClusterPlan
    named: SharedSettings = NO_SETTINGS
    file: FollowedFile | None = None
    displaced: frozenset[str] = frozenset()
    ending: Ending | None = None
    users: UserEdits | None = None
    password: str = ""
    tls: Tls = Tls()
    backup: Backup | None = None
    notes: tuple[str, ...] = ()
