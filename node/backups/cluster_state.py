"""The users and settings that each file of a backup carries, as JSON objects in two aux fields.

They are not in the manifest, because BACKUP LIST shows that to users who may not see password hashes.
"""

from __future__ import annotations

import json
import re
from collections.abc import Mapping
from dataclasses import dataclass, field
from typing import TYPE_CHECKING, Final

from client.login import MEMBER_USER
from node.databases import SETTING

if TYPE_CHECKING:
    from node.acl.users import Users
    from node.cluster.settings import ClusterSettings

FIELDS: Final = (b"users-1", b"settings-1")
_ALL_PERMISSIONS: Final = " ~* &* +@all"


def without_passwords(rules: str) -> str:
    """A user's rules from ACL LIST, with one placeholder for all its passwords."""
    return re.sub(r"( #[0-9a-f]{64})+", " >PASSWORD", rules, count=1)


@dataclass(frozen=True, slots=True)
class ClusterState:
    """
    Attributes:
        users: their rules as in ACL LIST, by name.
        settings: as `grapevine config get` shows them.
        default_rules: of the user `default`, without passwords; '' if it is open. A restore only names them.
    """

    users: dict[str, str] = field(default_factory=dict)
    settings: dict[str, str] = field(default_factory=dict)
    default_rules: str = ""

    @classmethod
    def of(cls, users: Users, settings: ClusterSettings | None) -> ClusterState:
        """Leaves out the logins of members and operators, since each cluster has its own."""
        own = {"default", MEMBER_USER, users.member_login.user}
        values = {} if settings is None else settings.applied.decided.values()
        default = users.accounts["default"]
        is_open = default.enabled and default.nopass and default.describe().endswith(_ALL_PERMISSIONS)
        return cls(
            {name: each.describe() for name, each in users.accounts.items() if name not in own},
            {name: value for name, value in values.items() if name != SETTING},  # it goes with the keys
            "" if is_open else without_passwords(default.describe()),
        )

    def to_aux(self) -> dict[bytes, bytes]:
        users = {**self.users, "default": self.default_rules} if self.default_rules else self.users
        pairs = zip(FIELDS, (users, self.settings), strict=True)
        return {name: json.dumps(texts, sort_keys=True).encode() for name, texts in pairs if texts}

    @classmethod
    def from_aux(cls, aux: Mapping[bytes, bytes]) -> ClusterState:
        """Raises ValueError if a field is damaged."""
        found = [json.loads(aux.get(name, b"{}")) for name in FIELDS]
        for texts in found:
            if not isinstance(texts, dict) or not all(isinstance(each, str) for each in texts.values()):
                raise ValueError("a field is not a map of texts")
        users, settings = found
        default_rules = users.pop("default", "")
        return cls(users, settings, default_rules)
