"""Holds a start against the machine, and against the cluster once it runs."""

from __future__ import annotations

from collections.abc import Sequence
from contextlib import suppress
from typing import TYPE_CHECKING

import trio

from client.errors import Failed
from client.inspection.node_view import observe_all
from client.ports import LOCAL_HOST
from deploy.advice.parameter_checks import (
    RELEVANT,
    check_after_start,
    check_data_files,
    check_values,
    overridden,
)
from deploy.drop_in.tls_changes import check_owner_tls
from deploy.launch.disk_space import start_warnings
from deploy.launch.start_memory import check_processes, why_data_is_short
from deploy.local.access.default_user import password_hint
from deploy.local.access.own_login import enter_own
from deploy.local.bind import with_loopback
from deploy.local.ports import check_ports
from deploy.local.record import read_record
from deploy.spec.settings import NO_SETTINGS
from node.network.listeners import addresses_for_members, addresses_to_bind

if TYPE_CHECKING:
    from client.inspection.finding import Finding
    from client.topology import Address
    from deploy.backups.backup_files import BackupSource
    from deploy.local.report import InteractiveReporter, Reporter
    from deploy.spec.facts import Facts
    from deploy.spec.options import UpOptions
    from deploy.spec.plan import ClusterPlan
    from deploy.spec.settings import SharedSettings
    from deploy.spec.spec import Spec


def check_options(options: UpOptions, reporter: InteractiveReporter) -> bool:
    """Whether to go on. This comes before all steps, because a detached launcher cannot ask."""
    lines = NO_SETTINGS if options.file is None else options.file.lines.without(options.settings.values)
    for finding in _harm_of(lines, options):
        reporter.warn(str(finding))  # no question, because a service must start from its file as Redis does
    return reporter.accepts(_harm_of(options.settings, options))


def _harm_of(settings: SharedSettings, options: UpOptions) -> list[Finding]:
    values = settings.parameters
    findings = check_values(values)
    with suppress(Failed, OSError):  # the start reports it
        if "maxmemory" in values and (record := read_record(options.directory)) is not None:
            plan, before = record.plan(options.directory), record.settings.parameters
            nodes = list(map(plan.process_directory, plan.nodes()))
            findings += check_data_files(nodes, before, {**before, **values})
    return findings


def check_machine(spec: Spec, facts: Facts) -> list[str]:
    """Refuses what would fail the start, before anything changes. Returns notes.

    Raises:
        Failed, ConfigError, StartError: an address, a port, a certificate or the memory is lacking.
    """
    plan, config = spec.plan, spec.plan.config
    notes = []
    if facts.container is not None and not facts.running and config.integer("memory-limit") != 0:
        check_processes(facts.container, len(list(plan.processes())), has_run=facts.known is not None)
        notes.append(why_data_is_short(facts.container, plan, spec.backup if plan.hides_cluster else None))

    addresses_to_bind(config)  # refuses a `bind` without any address of this machine
    addresses_for_members(config)
    bind = config.text("bind")
    if not plan.host and len(with_loopback(bind).split()) > len(bind.split()):
        notes.append(f"bind {bind}: the processes also listen on {LOCAL_HOST}, to reach each other")

    enter_own(plan)  # to ask who has a taken port
    trio.run(check_ports, plan, facts.running)
    if not facts.running:
        check_owner_tls(plan, spec.tls)
    return list(filter(None, notes))


def check_room(plan: ClusterPlan, source: BackupSource | None) -> list[str]:
    """Warnings about the disks. `source`: what this start loads. Raises OSError."""
    return start_warnings(plan, 0 if source is None else sum(each.size_bytes for each in source.parts))


async def confirm_started(spec: Spec, members: Sequence[Address], reporter: Reporter) -> list[str]:
    """Warns of the named settings that the cluster overrides, or that harm it. Returns hints for clients."""
    with suppress(Failed):  # the launcher's user may lack the permission
        for text in await overridden(members[0], spec.named):
            reporter.note(f"warning: {text}")

    if not spec.named.parameters.keys().isdisjoint(RELEVANT):
        for finding in await check_after_start(await observe_all(members)):
            reporter.note(f"warning: {finding}")
    return await password_hint(members[0], spec.plan.directory)
