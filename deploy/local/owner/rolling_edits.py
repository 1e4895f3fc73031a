"""What `grapevine restart` makes of the file that a drop-in follows. Its ports wait for the next `up`."""

from __future__ import annotations

from collections.abc import Callable, Sequence
from dataclasses import replace
from pathlib import Path

from deploy.drop_in.overrides import mark_lasting
from deploy.local.owner.followed_conf import read_lines, recorded_lines
from deploy.spec.edits import follow_edits
from deploy.spec.hiding import RUNNING, hiding_warnings
from deploy.spec.plan import ClusterPlan
from deploy.spec.settings import by_key, key_of, settings_of
from deploy.spec.users import default_in
from node.config.config import Config
from router.conf_record import ConfRecord, read_conf_record, write_conf_record


class RollingEdits:
    """The lines of any other file only add to the settings, as --set does.

    Attributes:
        remaining: the cluster's settings, without those of deleted lines.
        lines: the file's settings that apply.
        keys: what the owner has just changed in a drop-in's configuration. That ends a command's change.
    """

    def __init__(
        self, plan: ClusterPlan, file: Path | None, typed: Sequence[str], note: Callable[[str], None]
    ) -> None:
        """`typed`: the settings of --set. Raises ConfigError or Failed."""
        self._directory = plan.directory
        self._record = self._found = record = read_conf_record(plan.directory)
        config = Config.load(file, typed if file else ())
        self.remaining = plan.settings
        self.lines = settings_of(config)
        self.keys: set[str] = set()

        if record is not None and file is not None and record.path == str(file.absolute()):
            self._follow(record, read_lines(file, typed, record.own["dir"]), typed, note)
            for name in ("port", "tls-port"):
                if (port := record.own[name]) != config.show(name):
                    note(f"warning: {name} stays {port} until grapevine down and up")
        elif record is not None:
            self._override(record, [*self.lines, *typed])

        after = by_key([*self.remaining, *self.lines, *typed])
        for text in hiding_warnings(by_key(plan.settings), after, RUNNING):
            note(text)

    def _follow(
        self, record: ConfRecord, lines: Sequence[str], typed: Sequence[str], note: Callable[[str], None]
    ) -> None:
        edited = follow_edits(self.remaining, record, lines, typed, default_in=default_in)
        for text in edited.warnings(record.path):
            note(text)

        self.keys = {*edited.keys, *by_key(typed)}
        self.remaining = edited.remaining
        self.lines = edited.applied
        self._record = replace(record, settings=edited.recorded, rewritten={}, edited=[])

    def _override(self, record: ConfRecord, changes: Sequence[str]) -> None:
        self.keys = set(by_key(changes))
        self._record = replace(
            record,
            settings=list(recorded_lines(record, changes)),
            rewritten={name: value for name, value in record.rewritten.items() if name not in self.keys},
            edited=[key for key in record.edited if key not in self.keys],
        )

    def remember(self) -> None:
        """Call it when the processes have restarted. Raises OSError or Failed."""
        now = read_conf_record(self._directory)
        if self._record is None or self._found is None or now is None:
            return

        # A CONFIG REWRITE during the restart is newer than the lines that we have read.
        newer = {key for key, _ in by_key(now.settings).items() ^ by_key(self._found.settings).items()}
        settings = [each for each in self._record.settings if key_of(each) not in newer]
        settings += [each for each in now.settings if key_of(each) in newer]
        rewritten = self._record.rewritten | dict(now.rewritten.items() - self._found.rewritten.items())

        mark_lasting(self._directory, self.keys)
        write_conf_record(self._directory, replace(self._record, settings=settings, rewritten=rewritten))
