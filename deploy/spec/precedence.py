"""Which value of a parameter or user wins: the table, and what follows from it for one command.

docs/operate/settings.md has the same table for users.
"""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import dataclass, replace
from enum import Enum
from functools import partial
from typing import Final

from deploy.spec.edits import Edited, describe_changes, follow_edits, overriding_keys
from deploy.spec.facts import Facts, FollowedFile, Occasion
from deploy.spec.hiding import hiding_warnings
from deploy.spec.member_login import changes_beside_login, without_lockout
from deploy.spec.plan import refuse_own_to_each, refuse_patterns
from deploy.spec.proxy_port import refuse_other_layout
from deploy.spec.settings import NO_SETTINGS, SharedSettings
from deploy.spec.users import default_in
from node.config.cluster_parameters import why_not_shared
from node.config.redis_conf import BY_ANY_NAME


class Source(Enum):
    LINE = "a line of the file. At a drop-in, `grapevine config set` and CONFIG REWRITE write one"
    OPTION = "--set of up or restart"
    COMMAND = "a setting that the cluster stores, as from CONFIG SET"


class Event(Enum):
    """Except for STOP, each needs a start or a restart."""

    OPTION = "--set names the key"
    EDIT = "its line is added or changed"
    DELETE = "its line is deleted"
    READ = "the file is read again, and still has its line"
    STOP = "the whole cluster stops"


type Lifetimes = Mapping[Source, frozenset[Event]]

_ANY_CHANGE: Final = frozenset({Event.OPTION, Event.EDIT, Event.DELETE})

# The events that end a value. A COMMAND's value overrides the others while it lasts.
OF_DROP_IN: Final[Lifetimes] = {
    Source.LINE: _ANY_CHANGE,
    Source.OPTION: _ANY_CHANGE,
    Source.COMMAND: _ANY_CHANGE | {Event.STOP},
}
OF_OTHERS: Final[Lifetimes] = {
    Source.LINE: _ANY_CHANGE,
    Source.OPTION: frozenset({Event.OPTION, Event.EDIT, Event.READ}),
    Source.COMMAND: frozenset(),
}


def lifetimes(*, hides_cluster: bool) -> Lifetimes:
    return OF_DROP_IN if hides_cluster else OF_OTHERS


@dataclass(frozen=True, slots=True)
class Settled:
    """The cluster's settings after one command.

    Attributes:
        lines, typed: those of the file and of --set that take effect.
        file: what to record of the file.
        edited: the keys that the user has just changed.
        ends_commands: the values that commands have stored end now.
    """

    settings: SharedSettings
    lines: SharedSettings = NO_SETTINGS
    typed: SharedSettings = NO_SETTINGS
    file: FollowedFile | None = None
    edited: frozenset[str] = frozenset()
    ends_commands: bool = False
    notes: tuple[str, ...] = ()

    @property
    def named(self) -> SharedSettings:
        return self.lines.then(*self.typed)


def settle(facts: Facts, typed: SharedSettings, preset: Mapping[str, str]) -> Settled:
    """Raises PlanError or ConfigError.

    Args:
        typed: the settings of --set.
        preset: this cluster's values for parameters without a setting.
    """
    refuse_patterns(typed)
    if facts.known is None:
        now = facts.file.now
        lines = NO_SETTINGS if now is None else now.lines.without(typed.values)
        refuse_own_to_each(lines.then(*typed))
        defaults = SharedSettings.of(preset).without({*lines.values, *typed.values})
        return Settled(defaults.then(*lines, *typed), defaults.then(*lines), typed, now)

    present = facts.known.settings
    if facts.occasion is Occasion.SCALE:
        return Settled(present)
    if facts.occasion is Occasion.CONFIGURE:
        return Settled(present.then(*typed), typed=typed)

    facts, typed, warnings = _below_own_file(facts, typed)
    file = facts.file

    ends = lifetimes(hides_cluster=facts.hides_cluster)
    ends_commands = facts.occasion is Occasion.START and Event.STOP in ends[Source.COMMAND]
    if file.now is None:
        before = Settled(present, file.added)
    elif facts.occasion is Occasion.ADOPT:
        before = _with_edits_postponed(present, file.last, file.now, typed)
    elif file.is_read or ends_commands:
        start_from = _without_commands(facts, present) if ends_commands else present
        before = _with_edits(facts, start_from, file.now, typed, preset)
    else:
        before = _with_file_unread(present, file.now, file.added, typed)

    settled = _with_named(facts, present, before, typed)
    return replace(settled, ends_commands=ends_commands, notes=(*settled.notes, *warnings))


def _below_own_file(facts: Facts, typed: SharedSettings) -> tuple[Facts, SharedSettings, list[str]]:
    """A line of DIR/drop-in.conf stands for a setting of the cluster, so it overrides --set as that would.

    A container repeats its --set at each start, which must not undo `grapevine config set`. Passwords and
    users are no such settings. Returns the facts and the settings without those keys, and warnings.
    """
    last, now = facts.file.last, facts.file.now
    if not facts.hides_cluster or last is None or now is None or now.own:
        return facts, typed, []

    lines = now.lines.parameters
    keys = {name for name in typed.parameters.keys() & lines if not why_not_shared(BY_ANY_NAME[name])}
    warnings = [
        f"warning: the line for {name} in {now.path} overrides the new value, until you run grapevine config"
        f" reset {name}"
        for name in sorted(keys)
        if lines[name] != typed.parameters[name]
    ]

    if not facts.file.is_read:  # their edits wait for the next start, like all others
        now = replace(now, lines=now.lines.without(keys).then(*last.lines.only(keys)))
    return replace(facts, file=replace(facts.file, now=now)), typed.without(keys), warnings


def _without_commands(facts: Facts, present: SharedSettings) -> SharedSettings:
    """CONFIG SET has put passwords and certificates there, for the processes that restart."""
    settings = facts.overrides.lasting(present)
    if facts.overrides.kept is None and not settings.get("requirepass"):
        # Nothing says that --set has removed it, so the file's password returns.
        settings = settings.without({"requirepass"})
    return settings


def _with_edits(
    facts: Facts, present: SharedSettings, now: FollowedFile, typed: SharedSettings, preset: Mapping[str, str]
) -> Settled:
    last = facts.file.last
    if last is not None and now.own and not last.own:  # a drop-in leaves the file in its directory
        present = present.replaced(SharedSettings.of(last.rewritten))
        last = None

    ends_option = lifetimes(hides_cluster=facts.hides_cluster)[Source.OPTION]
    edited = follow_edits(
        present,
        last or FollowedFile(now.path),
        now.lines,
        typed,
        preset=preset,
        stored=facts.stored,
        default_in=partial(default_in, facts.aclfiles),
        reading_ends_options=Event.READ in ends_option,
        deleting_ends_options=Event.DELETE in ends_option,
    )

    if facts.occasion is Occasion.RESTART:
        keys = {*edited.keys, *typed.values}
        notes = edited.warnings(now.path)
    else:
        keys = {name for name, _ in typed.parameters.items() - present.parameters.items()}
        if last is not None:  # a file that is named for the first time has no edits
            keys |= {*edited.keys, *last.edited}
        notes = _describe(present, edited, now, typed, preset)

    recorded = replace(now, lines=edited.recorded, rewritten={}, edited=())
    return Settled(edited.settings, edited.applied, file=recorded, edited=frozenset(keys), notes=tuple(notes))


def _describe(
    present: SharedSettings,
    edited: Edited,
    now: FollowedFile,
    typed: SharedSettings,
    preset: Mapping[str, str],
) -> list[str]:
    notes = [
        f"{now.path}: {each}" for each in describe_changes(present.values, edited.settings.values, preset)
    ]
    notes += edited.warnings(now.path)

    keys = overriding_keys(edited.settings.then(*typed), edited.recorded.then(*typed), preset)
    if keys and now.own:  # only a redis.conf claims to be the whole configuration
        notes.append(
            f"kept from an earlier --set, until you edit their lines in {now.path}: {', '.join(keys)}"
        )
    return notes


def _with_edits_postponed(
    present: SharedSettings, last: FollowedFile | None, now: FollowedFile, typed: SharedSettings
) -> Settled:
    """A process that restarts alone must still fit those that run."""
    lines = now.lines.without(typed.values)
    if last is None:
        return Settled(present, lines, file=now)

    is_edited = (
        now.lines.without(typed.values).differences(last.lines.without(typed.values)) or now.own != last.own
    )
    notes = (f"warning: the edits of {now.path} take effect after a stop and a start",) if is_edited else ()
    return Settled(present, SharedSettings(each for each in lines if each in present), file=last, notes=notes)


def _with_file_unread(
    present: SharedSettings, now: FollowedFile, added: SharedSettings, typed: SharedSettings
) -> Settled:
    """What was due from the file must not undo these newer values later."""
    keys = frozenset({*added.values, *typed.values})
    recorded = replace(
        now,
        rewritten={name: value for name, value in now.rewritten.items() if name not in keys},
        edited=tuple(key for key in now.edited if key not in keys),
    )
    return Settled(present, added, file=recorded, edited=keys)


def _with_named(facts: Facts, present: SharedSettings, before: Settled, typed: SharedSettings) -> Settled:
    """Adds the lines and --set to the settings, as far as the guards allow."""
    lines = before.lines.without(typed.values)
    named = lines.then(*typed)
    refuse_own_to_each(named)  # only new ones: a failed start may have left one in the record
    refuse_other_layout(present, named)

    named, left_out = changes_beside_login(named, before.settings, lines)
    ignored = ""
    if not facts.occasion.is_cold:
        named, ignored = without_lockout(named, before.settings, may_refuse=facts.occasion.has_launcher)

    settings = before.settings.then(*named)
    hiding = [] if facts.occasion is Occasion.ADOPT else hiding_warnings(present, settings, facts.stored)
    return replace(
        before,
        settings=settings,
        lines=lines.only(named.values),
        typed=typed.only(named.values),
        notes=tuple(filter(None, (*before.notes, left_out, ignored, *hiding))),
    )
