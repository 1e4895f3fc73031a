"""`grapevine restart --config` with the file that a drop-in follows. Its ports wait for the next `up`."""

from __future__ import annotations

from collections.abc import Callable, Sequence
from dataclasses import replace
from pathlib import Path

from deploy.local.access.users import default_in
from deploy.local.owner.edits import follow_edits
from deploy.local.owner.hiding import RUNNING, hiding_warnings
from deploy.local.shared_settings import by_key, key_of, settings_of, with_changes
from node.config.config import Config
from node.config.redis_paths import with_absolute_paths
from router.conf_record import read_conf_record, write_conf_record


class RollingEdits:
    """For any other file or cluster, the lines only add to the settings.

    Attributes:
        lines: the file's settings that apply.
    """

    def __init__(self, directory: Path, file: Path | None, typed: Sequence[str]) -> None:
        """`typed`: the settings of --set. Raises ConfigError or Failed."""
        self._directory = directory
        self._typed = typed
        self._config = Config.load(file, typed if file else ())
        self.lines = settings_of(self._config)

        record = read_conf_record(directory)
        is_followed = record and file and record.path == str(file.absolute())
        self._record = record if is_followed else None  # None: the cluster does not follow this file
        if self._record is not None:
            self.lines = with_absolute_paths(self.lines, self._record.own["dir"])

    def without_deleted(self, settings: Sequence[str], note: Callable[[str], None]) -> Sequence[str]:
        """The cluster's settings without those of deleted lines. `lines` loses the edits that are held."""
        kept = self._follow(settings, note)
        for text in hiding_warnings(by_key(settings), by_key([*kept, *self.lines, *self._typed]), RUNNING):
            note(text)
        return kept

    def _follow(self, settings: Sequence[str], note: Callable[[str], None]) -> Sequence[str]:
        if self._record is None:
            return settings

        for name in ("port", "tls-port"):
            if (before := self._record.own[name]) != self._config.show(name):
                note(f"warning: {name} stays {before} until grapevine down, and grapevine up with this file")

        earlier = self._record.settings
        lines = [each for each in self.lines if key_of(each) not in by_key(self._typed)]
        edited = follow_edits(
            settings, earlier=earlier, lines=lines, typed=self._typed, default_in=default_in
        )
        for text in edited.warnings(self._record.path):
            note(text)

        self.lines = tuple(each for each in lines if key_of(each) not in edited.held)
        kept = [*(each for each in settings if key_of(each) in edited.held), *self.lines, *self._typed]
        return follow_edits(settings, earlier=earlier, lines=(), typed=kept, default_in=default_in).settings

    def remember(self) -> None:
        """The old lines stay the newest, so the next `up` still sees the edits. Raises OSError or Failed."""
        if self._record is not None and (record := read_conf_record(self._directory)) is not None:
            settings = list(with_changes(self.lines, record.settings))
            write_conf_record(self._directory, replace(record, settings=settings))
