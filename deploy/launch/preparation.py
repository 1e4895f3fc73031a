"""Brings a cluster's directory to what the spec says, and takes that back if the start fails."""

from __future__ import annotations

import os
from collections.abc import Iterator
from contextlib import suppress
from dataclasses import replace
from pathlib import Path
from typing import TYPE_CHECKING

from deploy.drop_in.overrides import Reset, forget_overrides, write_overrides
from deploy.drop_in.tls_changes import take_back_tls, write_tls
from deploy.local.access.default_user import WantedPassword
from deploy.local.access.own_login import enter_own
from deploy.local.access.password import empty_password_notice, password_file, write_password
from deploy.local.access.tls_files import tls_directory
from deploy.local.bus_key import make_bus_key
from deploy.local.encryption_key import make_encryption_key
from deploy.local.first_start import forget_members, set_states_aside
from deploy.local.followed_file import write_followed_file
from deploy.local.kept_copies import prune
from deploy.local.node_directory import clear_directory, has_data, set_aside
from deploy.local.record import ClusterRecord, cannot_write, write_record
from deploy.local.user_edits import EditsAtStart, UserVotes
from deploy.processes import identify
from deploy.spec.facts import Facts, Overrides
from deploy.spec.member_login import keeping_login
from node.config.redis_conf import BY_ANY_NAME
from node.config.siblings import EndedSettings, write_ended_settings
lazy from deploy.local.access.certificates import certify_cluster  # slow, and only for TLS
lazy from deploy.local.access.own_certificate import foreign_notes

if TYPE_CHECKING:
    from deploy.launch.read import Reading
    from deploy.local.companion import Companion
    from deploy.local.report import Reporter
    from deploy.spec.plan import ClusterPlan
    from deploy.spec.spec import Spec


class Preparation:
    """Every later start uses these files, so all checks come first.

    Attributes:
        companions: complete the changes once the nodes run.
        wanted_password: that of --auth, which the started cluster must require.
    """

    def __init__(self, spec: Spec, reading: Reading, reporter: Reporter) -> None:
        self.companions: list[Companion] = []
        self.wanted_password: WantedPassword | None = None
        self._spec = spec
        self._reading = reading
        self._facts = facts = reading.facts
        self._reporter = reporter
        self._directory = spec.plan.directory
        self._known = None if facts.known is None else reading.record
        self._has_made_password = spec.password != facts.password
        self._votes = None if spec.users is None else UserVotes(self._directory, spec.users)
        self._moves: list[tuple[Path, Path]] = []  # the old and the new path of each moved file

    def write(self) -> ClusterRecord:
        """Returns the new content of cluster.json. Raises Failed, ConfigError or OSError."""
        takeover = self._reading.takeover
        try:
            self._write_secrets()
            self._begin_votes()
            if takeover.forms_anew:
                self._form_anew()
            self._move_files()
            record = self._write_records()
            takeover.prepare(self._spec.plan, self._reporter)
        except BaseException:
            if not self._facts.running:
                self.take_back()
            raise
        return record

    def keep_password(self) -> None:
        """The cluster may have taken it, so its file must outlast a failure."""
        self._has_made_password = False

    def take_back(self) -> None:
        """Restores the old files, so that the next start does not inherit the fault."""
        facts, known = self._facts, self._known
        if known is None or facts.known is None:
            return

        with suppress(OSError):
            settings = keeping_login(known.settings, self._spec.plan.settings)
            write_record(self._directory, replace(known, settings=settings, launcher=None, started=()))

        with suppress(OSError):  # on a full disk, too
            for old, new in self._moves:
                new.rename(old)
            take_back_tls(facts, self._spec.tls)
            write_followed_file(facts.known, facts.file.last)
            if self._spec.ending is not None:
                write_overrides(self._directory, facts.overrides)
            if self._votes is not None:
                self._votes.take_back()
            if self._has_made_password:
                password_file(self._directory).unlink()

    def _note(self, *texts: str) -> None:
        for text in filter(None, texts):
            self._reporter.note(text)

    def _write_secrets(self) -> None:
        """Creates them, and logs in with them."""
        facts, spec, plan = self._facts, self._spec, self._spec.plan
        self._note(empty_password_notice(self._directory, replaced=facts.options.auth))

        if not facts.running:
            write_tls(facts, spec.tls)
        if spec.tls.is_on:
            certify_cluster(plan)
            self._note(*foreign_notes(tls_directory(self._directory), ()))
        if self._has_made_password:
            write_password(self._directory, spec.password)
        if facts.options.encrypts:
            make_encryption_key(self._directory)

        enter_own(plan)
        if facts.running:
            return
        self._note(make_bus_key(plan, facts))
        if facts.options.auth and not plan.settings.get("requirepass"):
            is_new = self._has_made_password and facts.known is not None
            self.wanted_password = WantedPassword(spec.password, is_new)

    def _begin_votes(self) -> None:
        spec = self._spec
        if spec.users is None or self._votes is None:
            return
        if spec.ending is not None:
            self.companions.append(Reset(self._directory, spec.ending, spec.users))

        needs_vote = self._facts.decided.may_have_users(spec.users.contradict)
        warns = self._known is not None and spec.ending is None
        self.companions.append(EditsAtStart(self._votes, needs_vote=needs_vote, warns=warns))

    def _form_anew(self) -> None:
        """The members that are left would wait for the others forever."""
        self._note(
            "warning: the cluster is formed anew, because members have lost their state files. Users,"
            " passwords and settings are those of the configuration, without the changes by commands"
        )
        assert self._known is not None
        assert self._facts.known is not None
        self._known = replace(self._known, formed=False)
        set_states_aside(self._facts.known)

    def _move_files(self) -> None:
        before, plan = self._facts.known, self._spec.plan
        if before is None:
            if (failed := self._reading.record) is not None:
                self._forget_failed_start(failed.plan(self._directory))
            return

        for old, new in _renamed_files(self._facts, before, plan):
            if old.exists() and not new.exists():
                old.rename(new)
                self._moves.append((old, new))

        # A later router at the same port could not join with the state of a forgotten one.
        names = {each.name for each in plan.router_processes()}
        for process in filter(before.is_further_router, before.router_processes()):
            if process.name not in names:
                clear_directory(before.process_directory(process))

    def _forget_failed_start(self, plan: ClusterPlan) -> None:
        """Drops the shape of a cluster that has no client's data, and sets aside what it has loaded."""
        needs_empty_nodes = self._spec.backup is not None or plan.hides_cluster
        forget_members(plan)
        for directory in map(plan.process_directory, plan.nodes()):
            if needs_empty_nodes and has_data(directory, plan.settings.values):
                aside = set_aside(directory)
                assert aside is not None
                self._note(f"the data of the unfinished start is in {aside}", *prune(aside))

    def _write_records(self) -> ClusterRecord:
        facts, spec, known = self._facts, self._spec, self._known
        started = () if known is None else known.started
        record = ClusterRecord(
            **spec.plan.shape(),
            formed=known is not None and known.formed,
            launcher=identify(os.getpid()),
            started=tuple(each for each in started if each.name in facts.running),
        )
        if facts.running:
            self._note(_describe_adoption(facts))

        try:
            write_record(self._directory, record)
        except OSError as error:
            self._refuse_or_warn(error, is_needed=not facts.running)  # else the launcher tries again

        try:
            if spec.plan.hides_cluster != facts.hides_cluster:
                forget_overrides(self._directory)
            elif spec.ending is not None:
                write_overrides(self._directory, Overrides(dict(spec.ending.kept)))
            elif known is None and spec.plan.hides_cluster:
                write_overrides(self._directory, facts.overrides)
                write_ended_settings(self._directory, EndedSettings())
            write_followed_file(spec.plan, spec.file)
        except OSError as error:
            # A cluster that has never had these records can wait for them, and a full disk must not stop it.
            has_records = known is None or facts.file.last is not None
            self._refuse_or_warn(error, is_needed=has_records and not facts.running)
        return record

    def _refuse_or_warn(self, error: OSError, *, is_needed: bool) -> None:
        if is_needed:
            raise cannot_write(self._directory, error) from None
        self._note(str(cannot_write(self._directory, error)))


def _renamed_files(facts: Facts, before: ClusterPlan, plan: ClusterPlan) -> Iterator[tuple[Path, Path]]:
    """A drop-in's router keeps its vote at a new port, and its nodes their data by a new name."""
    if before.hides_cluster and (old_router := before.router()) and (router := plan.router()):
        yield before.process_directory(old_router), plan.process_directory(router)

    for key in ("dbfilename", "appenddirname") if facts.stored.follows_names and not facts.running else ():
        old, new = (each.settings.get(key, str(BY_ANY_NAME[key].default)) for each in (before, plan))
        if old and new:
            yield from ((each / old, each / new) for each in map(plan.process_directory, plan.nodes()))


def _describe_adoption(facts: Facts) -> str:
    options, count = facts.options, len(facts.running)
    text = f"the launcher of the cluster in {options.directory} has died"
    text += f"; its {count} running {'process is' if count == 1 else 'processes are'} supervised again"
    if options.settings:
        text += ". --set applies when a process next starts (use CONFIG SET to apply it now)"
    if options.auth or options.encrypts:
        text += ". A new --auth or --at-rest-encryption protects them only after grapevine down and up"
        text += ": run both now, because a process that restarts before then gets it alone"
    return text
