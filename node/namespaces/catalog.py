"""The namespaces of one node, which it keeps in force in the engine. No I/O.

They have two layers: the lines of the configuration, and above them the *changes* that NAMESPACE SET and DEL
have made. So a new line in the file still counts after somebody has set another namespace by command.

A change is checked once, by the node that gets the command. Installing refuses nothing: a node that turned
down a decision would evict keys that the others protect.
"""

from __future__ import annotations

import logging
from typing import TYPE_CHECKING

from node.config.config import Config, StartError
from node.config.config_text import quote
from node.config.namespace_definitions import (
    Definition,
    Definitions,
    check_size,
    from_text,
    looks_like_pattern,
    to_text,
)
from node.config.parameter_kinds import BadValue
from node.namespaces.layout import Layout

if TYPE_CHECKING:
    from node.engine.requests.engine import Engine

log = logging.getLogger("grapevine.node")


class Catalog:
    """Raises StartError if the lines of the configuration contradict each other or name a missing database.

    Attributes:
        configured, changes: the two layers.
    """

    def __init__(self, engine: Engine, config: Config) -> None:
        self._engine, self._config = engine, config
        self.configured = from_text(config.text("namespace"))
        self.changes: Definitions = {}
        self._warnings: set[str] = set()
        try:
            Layout.of(config).check_places(self.definitions({}))
        except BadValue as reason:
            raise StartError(f"namespace: {reason}") from None
        for name in ("maxmemory", "tiering-max-bytes", "spread-databases"):
            config.after_change(name, lambda: self.install(self.changes))
        self.install({})

    def layered(self, changes: Definitions) -> Definitions:
        """Both layers as one. The changes come first, because they win a prefix that both layers name."""
        return {**changes, **{name: each for name, each in self.configured.items() if name not in changes}}

    def definitions(self, changes: Definitions) -> list[Definition]:
        """The namespaces that exist with these changes."""
        return list(filter(None, self.layered(changes).values()))

    def after_set(self, changes: Definitions, new: Definition) -> Definitions:
        """The changes after NAMESPACE SET. Raises BadValue if it does not fit the others or this node."""
        layout, after = Layout.of(self._config), {**changes, new.name: new}
        others = [each for each in self.definitions(changes) if each.name != new.name]
        layout.check_places([new], others)
        layout.check_quota(new)
        check_size(len(others) + 1, to_text(self.layered(after)))
        return after

    def after_delete(self, changes: Definitions, name: str) -> Definitions:
        """The changes after NAMESPACE DEL."""
        after = {other: each for other, each in changes.items() if other != name}
        return {**after, name: None} if name in self.configured else after

    def install(self, changes: Definitions) -> None:
        """Puts these changes in force, and warns once of each part that has no effect here."""
        self.changes = changes
        layout, definitions = Layout.of(self._config), self.definitions(changes)
        if definitions or self._engine.keyspace.namespaces is not None:
            from node.engine.namespaces.namespaces import set_namespaces  # noqa: PLC0415

            set_namespaces(self._engine, layout.limits(definitions, self._engine.database_layout.reserved))
        known, self._warnings = self._warnings, self._find_warnings(layout, definitions)
        for text in sorted(self._warnings - known):
            log.warning("%s", text)

    def _find_warnings(self, layout: Layout, definitions: list[Definition]) -> set[str]:
        found = {
            f"the configuration's line for namespace '{name}' is ignored: NAMESPACE SET or DEL has changed it"
            for name, each in self.configured.items()
            if self.changes.get(name, each) != each
        }
        try:
            layout.check_places(definitions)
            for each in definitions:
                layout.check_quota(each)
        except BadValue as reason:
            found.add(f"a part of a namespace has no effect on this node: {reason}")
        found |= {
            f"the prefix {quote(prefix)} of namespace '{each.name}' is taken literally: it is no pattern"
            " and no list. Leave out the *, and give one PREFIX for each"
            for each in definitions
            for prefix in each.prefixes
            if looks_like_pattern(prefix)
        }
        if not layout.memory_bytes and any(each.maxmemory.endswith("%") for each in definitions):
            found.add("a namespace with a percentage as MAXMEMORY has no quota until maxmemory is set")
        return found
