"""The second step: decides all that a command is to bring about. No I/O.

`up`, `restart`, `scale` and `config set` come here. Which value wins is in deploy/spec/precedence.py.
"""

from __future__ import annotations

from collections.abc import Iterator
from dataclasses import replace
from typing import TYPE_CHECKING

from deploy.drop_in.overrides import describe_kept, find_ending
from deploy.drop_in.owner_tls import OwnerTls
from deploy.drop_in.preset import PRESET, as_one_server, check_drop_in, ports_that_wait
from deploy.launch.start_memory import why_no_replica
from deploy.spec.facts import Facts, Occasion
from deploy.spec.listeners import ROUTER_PORT
from deploy.spec.member_login import with_member_login
from deploy.spec.options import ANY_PORT, NO_ROUTER, UpOptions
from deploy.spec.own_ports import with_free_own_ports, with_router_count, with_routers_at_start
from deploy.spec.plan import PROXY_PORT, ClusterPlan, PlanError
from deploy.spec.precedence import Event, Settled, Source, lifetimes, settle
from deploy.spec.proxy_port import with_proxy_port, with_room_to_spread
from deploy.spec.settings import NO_SETTINGS
from deploy.spec.shape import existing_plan, new_plan, scaled_plan
from deploy.spec.spec import Spec, Tls
from deploy.spec.users import find_user_edits, with_one_aclfile

if TYPE_CHECKING:
    from deploy.spec.facts import Backup, FollowedFile


def resolve(facts: Facts) -> Spec:
    """Raises Failed or ConfigError with the reason for a refusal."""
    return _for_running(facts) if facts.occasion.has_launcher else _for_start(facts)


def _for_start(facts: Facts) -> Spec:
    options, tls, notes = _complete(facts)
    settled = settle(facts, options.settings, PRESET if facts.hides_cluster else {})
    notes += settled.notes

    plan = (new_plan if facts.known is None else existing_plan)(facts, options, settled.settings)
    if facts.occasion.is_cold:
        plan, note = _with_logins(facts, plan)
        notes.append(note)

    plan = _with_router_ports(facts, options, plan, settled)
    plan = replace(plan, memcached_tls=_has_memcached_tls(facts, options, tls))
    notes += _describe_ports(facts, options, plan)

    if note := _why_without_replica(facts, plan):
        plan = replace(plan, replicas=0)
        notes.append(note)

    password = facts.password or (facts.new_passwords[0] if options.auth else "")
    file = _file_to_record(facts, plan, settled)
    spec = Spec(plan=plan, named=settled.named, file=file, password=password, tls=tls, backup=facts.backup)
    if facts.occasion.is_cold and plan.has_members:
        spec = _with_users(facts, spec, settled)
    if spec.ending is not None and spec.file is not None:
        notes += describe_kept(spec.ending, spec.file.path)
    return _checked(facts, spec, notes)


def _for_running(facts: Facts) -> Spec:
    """The ports, the TLS and the members' login stay, because a process that restarts must fit the others."""
    options, known = facts.options, facts.known
    assert known is not None
    settled = settle(facts, options.settings, PRESET if facts.hides_cluster else {})

    plan = replace(known, settings=settled.settings)
    if options.shards is not None and options.replicas is not None:
        plan = scaled_plan(plan, options.shards, options.replicas, options.node_ports)
    if options.routers is not None:
        plan = with_router_count(plan, options.routers, facts.ports)

    file = _file_to_record(facts, plan, settled)
    spec = Spec(plan=plan, named=settled.named, file=file, password=facts.password)
    if facts.occasion is not Occasion.RESTART:
        return spec

    ends_command = lifetimes(hides_cluster=facts.hides_cluster)[Source.COMMAND]
    if Event.EDIT in ends_command:
        spec = replace(spec, displaced=settled.edited)
    return _checked(facts, _with_users(facts, spec, settled), [*settled.notes, *ports_that_wait(facts)])


def _file_to_record(facts: Facts, plan: ClusterPlan, settled: Settled) -> FollowedFile | None:
    """A cluster that becomes a drop-in, or ceases to be one, keeps its settings, and follows no file yet."""
    return settled.file if plan.hides_cluster == facts.hides_cluster else None


def _checked(facts: Facts, spec: Spec, notes: list[str]) -> Spec:
    config = spec.plan.config  # refuses a wrong value
    if spec.plan.router_port and not facts.running:
        config.refuse_retired()
    return replace(spec, notes=tuple(filter(None, notes)))


def _complete(facts: Facts) -> tuple[UpOptions, Tls, list[str]]:
    """The options with what a backup and a redis.conf add to them, the cluster's TLS, and notes."""
    options = facts.options if facts.backup is None else _as_saved(facts.options, facts.backup)
    if facts.running and options.tls and not facts.has_tls:
        raise PlanError(
            f"--tls: the cluster in {options.directory} still runs without TLS: stop it with grapevine down"
            f" --dir {options.directory}, then start it with --tls"
        )
    if options.drop_in:
        check_drop_in(facts)

    owner_tls = OwnerTls(facts)
    notes: list[str] = []
    if facts.hides_cluster:
        options = owner_tls.follow(options)
        options, notes = as_one_server(facts, options)
    return options, owner_tls.outcome(options), [*owner_tls.notes, *notes]


def _as_saved(options: UpOptions, backup: Backup) -> UpOptions:
    """Fills in the cluster mode and the number of shards from the backup, unless they were given."""
    if backup.cluster_mode is None or (options.drop_in and not backup.cluster_mode):
        return options
    mode = backup.cluster_mode if options.cluster_mode is None else options.cluster_mode
    shards = backup.shards if options.shards is None and mode else options.shards
    return replace(options, cluster_mode=mode, shards=shards)


def _with_logins(facts: Facts, plan: ClusterPlan) -> tuple[ClusterPlan, str]:
    """The plan with one aclfile for all processes and a login for the members, and a note or ''."""
    last, now = facts.file.last, facts.file.now
    lines = NO_SETTINGS if now is None else now.lines.without(facts.options.settings.values)
    of_file = lines if last is None else last.lines.then(*lines)

    plan = replace(plan, settings=with_one_aclfile(plan.settings, facts.aclfiles))
    settings, note = with_member_login(plan, of_file, facts.decided, facts.new_passwords[1])
    return replace(plan, settings=settings), note


def _with_router_ports(facts: Facts, options: UpOptions, plan: ClusterPlan, settled: Settled) -> ClusterPlan:
    is_new = facts.known is None
    if is_new:
        plan = with_room_to_spread(plan)

    if not facts.has_running_router:
        if not settled.named.has(PROXY_PORT):  # a port that was asked for stays, even if it is taken
            plan = with_proxy_port(plan, facts.ports, is_new=is_new, any_port=options.port == ANY_PORT)
        plan = with_free_own_ports(plan, facts.ports)
    return with_routers_at_start(plan, options.routers, facts.ports, runs=facts.has_running_router)


def _has_memcached_tls(facts: Facts, options: UpOptions, tls: Tls) -> bool:
    """An existing port for memcached clients stays as it is, unless --tls is given."""
    known = facts.known
    if known is not None and facts.running:
        return known.memcached_tls

    has_port = known is not None and (bool(known.memcached_port) or not known.has_members)
    return tls.is_on and (options.tls or known is None or not has_port or known.memcached_tls)


def _describe_ports(facts: Facts, options: UpOptions, plan: ClusterPlan) -> Iterator[str]:
    """Those that the user may not expect."""
    known, given = facts.known, facts.options
    if plan.hides_cluster and given.port and given.router_port is None:
        yield (
            f"--port {plan.port} is the first node's port. Clients stay at port {plan.router_port}:"
            " --router-port moves them"
        )

    usual = ROUTER_PORT if known is None else known.router_port
    is_asked_for = options.router_port or (known is None and options.port == ANY_PORT)
    follows_from_shape = plan.plain or plan.host or plan.is_threaded
    if plan.router_port not in (NO_ROUTER, usual) and not (is_asked_for or follows_from_shape):
        yield f"the router gets port {plan.router_port}, because {usual} is taken"

    if known is None:
        return
    for before, port in zip(known.own_ports, plan.own_ports, strict=False):
        if port != before:
            yield (
                f"a router gets the own port {port}, because {before} is taken. If status warns of it, run"
                f" grapevine scale --routers {len(plan.own_ports)} --dir {plan.directory}"
            )
    if known.proxy_port and plan.proxy_port not in (0, known.proxy_port):
        yield f"non-cluster clients get port {plan.proxy_port} instead of {known.proxy_port}"


def _why_without_replica(facts: Facts, plan: ClusterPlan) -> str:
    """A new drop-in goes without its replica if its container lacks the memory."""
    has_choice = facts.known is None and facts.options.drop_in and facts.options.replicas is None
    if facts.container is None or not has_choice:
        return ""
    if plan.config.integer("memory-limit") == 0:  # the container may have swap
        return ""
    return why_no_replica(facts.container, plan, facts.backup)


def _with_users(facts: Facts, spec: Spec, settled: Settled) -> Spec:
    """Adds the edits of users, and the end of what commands have changed."""
    users = find_user_edits(facts, spec.plan, spec.password, settled.lines, settled.typed)
    if settled.ends_commands or "requirepass" in spec.displaced:
        users.refuse_password_beside_line()

    ending = find_ending(facts, spec.plan, settled, users) if settled.ends_commands else None
    return replace(spec, users=users, ending=ending)
