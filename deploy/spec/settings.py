"""The settings that all processes of a local cluster share.

A setting is `name=value`, or `user=NAME RULES`. Its key is the parameter's main name, or `user NAME`.
"""

from __future__ import annotations

from collections.abc import Container, Mapping
from contextlib import suppress
from functools import cached_property
from typing import TYPE_CHECKING, Final

from node.acl.rules import Account, CommandCatalogue, RuleError
from node.acl.user_lines import with_hashes
from node.config.config_file import split_rules
from node.config.parameter_kinds import BadValue
from node.config.redis_conf import BY_ANY_NAME

if TYPE_CHECKING:
    from node.config.config import Config


USER: Final = "user "
DEFAULT_USER: Final = f"{USER}default"
HIDING_THE_CLUSTER: Final = {"router-mode": "proxy", "router-hide-cluster": "yes"}


class SharedSettings(tuple[str, ...]):
    """Settings in their order, as files and command lines have them.

    The last one of a key wins. Earlier ones stay, because client-output-buffer-limit may be set in parts.
    """

    @classmethod
    def of(cls, values: Mapping[str, str]) -> SharedSettings:
        """The inverse of `values`."""
        return cls(f"{key.split()[0]}={value}" for key, value in values.items())

    @classmethod
    def in_file(cls, config: Config) -> SharedSettings:
        """The shared parameters, and the users with hashed passwords. The processes check the rules."""
        users = (line for line in config.user_lines if not _changes_nothing(line, config))
        return cls((*config.shared(), *(f"user={with_hashes(line)}" for line in users)))

    @cached_property
    def keyed(self) -> tuple[tuple[str, str], ...]:
        """Each setting after its key."""
        return tuple((_key_of(each), each) for each in self)

    @cached_property
    def values(self) -> Mapping[str, str]:
        """The last value of each key, as it was written."""
        return {key: each.partition("=")[2] for key, each in self.keyed}

    @cached_property
    def parameters(self) -> Mapping[str, str]:
        """The valid parameters, with their values as CONFIG GET shows them."""
        found = {}
        for name, text in self.values.items():
            if (row := BY_ANY_NAME.get(name)) is not None:
                with suppress(BadValue):
                    found[name] = row.kind.show(row.kind.parse(text, row.default))
        return found

    @property
    def hides_cluster(self) -> bool:
        """Whether a router with these settings looks like a stand-alone server."""
        return all(self.get(name).lower() == value for name, value in HIDING_THE_CLUSTER.items())

    def get(self, key: str, default: str = "") -> str:
        return self.values.get(key, default)

    def has(self, key: str) -> bool:
        return key in self.values

    def only(self, keys: Container[str]) -> SharedSettings:
        return SharedSettings(each for key, each in self.keyed if key in keys)

    def without(self, keys: Container[str]) -> SharedSettings:
        return SharedSettings(each for key, each in self.keyed if key not in keys)

    def then(self, *later: str) -> SharedSettings:
        """These, and then the later ones. A setting that is repeated keeps only its last place."""
        last_first = dict.fromkeys(reversed(later))
        return SharedSettings((*(each for each in self if each not in last_first), *reversed(last_first)))

    def replaced(self, new: SharedSettings) -> SharedSettings:
        """These, with `new` in place of all settings of its keys."""
        return self.without(new.values).then(*new)

    def differences(self, other: SharedSettings) -> set[str]:
        """The keys that have another value there, or only one on one side."""
        return {key for key, _ in self.values.items() ^ other.values.items()}


NO_SETTINGS: Final = SharedSettings()


def _key_of(setting: str) -> str:
    name, _, value = setting.partition("=")
    name = name.strip().lower()
    if name == "user":
        return USER + "".join(split_rules(value)[:1])
    return BY_ANY_NAME[name].name if name in BY_ANY_NAME else name


def _changes_nothing(line: str, config: Config) -> bool:
    """Whether the line describes `default` as it is anyway. Redis's CONFIG REWRITE writes such a line."""
    name, *rules = split_rules(line)
    catalogue = CommandCatalogue((), lambda _: 0)
    usual = Account.default()
    try:
        described = Account(name).changed(rules, catalogue).describe()
    except RuleError:  # also for any single command, which the empty catalogue lacks
        return False
    password = config.text("requirepass")
    protected = usual.changed([f">{password}"], catalogue) if password else usual
    return name == usual.name and described in (usual.describe(), protected.describe())
