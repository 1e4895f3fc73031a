"""The first step: finds out all that resolve.py decides by. It blocks.

All of it raises Failed, ConfigError or OSError.
"""

from __future__ import annotations

from contextlib import ExitStack, suppress
from dataclasses import dataclass, replace
from functools import cache, partial
from pathlib import Path
from typing import TYPE_CHECKING, Final

from client.errors import Failed
from deploy.backups.log_source import open_source
from deploy.backups.rehearsal import loaded_bytes
from deploy.container import find_container
from deploy.drop_in.former_data import put_back
from deploy.drop_in.overrides import read_overrides
from deploy.drop_in.rewrite import OWN_FILE
from deploy.drop_in.takeover import Takeover
from deploy.local.access.password import new_password, read_password, read_processes_conf
from deploy.local.access.tls_files import ca_file, read_drop_in_tls
from deploy.local.adoption import find_running
from deploy.local.encryption_key import key_file_in_use, make_encryption_key
from deploy.local.first_start import origin_of, was_opened
from deploy.local.followed_file import read_followed_file
from deploy.local.life import Stage
from deploy.local.member_states import read_decided
from deploy.local.ports import THIS_MACHINE
from deploy.local.record import ClusterRecord, read_record
from deploy.local.stopping import AT_SIGTERM, DATA_FILES, saves_at_stop
from deploy.spec.facts import AclFile, Backup, Decided, Facts, FileFacts, FollowedFile, Occasion, Overrides
from deploy.spec.hiding import Stored
from deploy.spec.options import GivenFile, UpOptions
from deploy.spec.plan import ClusterPlan, partial_config
from deploy.spec.settings import NO_SETTINGS, SharedSettings
from deploy.spec.users import with_one_aclfile
from node.acl.rules import RuleError
from node.acl.user_lines import read_aclfile
from node.acl.users_record import read_users_record
from node.config.config import Config, ConfigError
from node.config.redis_paths import with_absolute_paths
from node.lifecycle.restore_mark import is_restoring
from router.conf_record import OF_THE_LAUNCHER

if TYPE_CHECKING:
    from deploy.backups.backup_files import BackupSource
    from deploy.local.report import Reporter

_OF_FILES: Final = frozenset({*DATA_FILES, "save", AT_SIGTERM})


@dataclass(frozen=True, slots=True)
class Reading:
    """The facts of a start, and what run.py needs besides the spec.

    Attributes:
        record: cluster.json as it was found, also that of a first start that has failed.
        origin: the stage in which the launcher begins.
        takeover: has chosen the data. That comes first, because a backup gives a new cluster its shape.
        source: the open files of `facts.backup`.
    """

    facts: Facts
    record: ClusterRecord | None
    origin: Stage
    takeover: Takeover
    source: BackupSource | None


def read_given_file(path: Path, typed: SharedSettings) -> GivenFile:
    config = Config.load(path, typed)
    try:
        lines = SharedSettings.in_file(Config.load(path) if typed else config)
    except ConfigError:  # --set has corrected it
        lines = SharedSettings.in_file(config).without(typed.values)
    return GivenFile(path, lines, config)


def read_start(options: UpOptions, reporter: Reporter, backup_files: ExitStack) -> Reading:
    """For `up`, which holds the directory's lock. `backup_files` closes what this opens."""
    directory = options.directory
    record = read_record(directory)
    origin = origin_of(directory, record)
    known = None if record is None or origin is Stage.CREATING else record
    plan = None if known is None else known.plan(directory)
    running = find_running(plan, known) if plan and known else {}

    occasion = Occasion.CREATE if known is None else Occasion.ADOPT if running else Occasion.START
    facts = Facts(options=options, occasion=occasion, known=plan, ports=THIS_MACHINE, running=running)
    if known is not None:
        _refuse_interrupted(facts, known)
    if known and occasion is Occasion.START and not options.dry_run and put_back(known, directory):
        reporter.note("the last start did not finish its --restore, so the former data is back")

    facts = _with_cluster_files(_with_configuration(facts), known)
    takeover = Takeover(facts, known, origin)
    for text in takeover.describe():
        reporter.note(text)
    if takeover.forms_anew:  # its settings go with the state files, and their revisions begin again
        facts = replace(facts, decided=replace(facts.decided, settings={}, revision=0))

    locations = options.restore if takeover.imported is None else (takeover.imported,)
    if known is not None or not locations:
        return Reading(facts, record, origin, takeover, None)

    if options.encrypts and not options.dry_run:  # a log is converted to a file, which must not be plain
        make_encryption_key(directory)
    key_file = key_file_in_use(directory, facts.key_file)
    source = backup_files.enter_context(open_source(locations, None, reporter, key_file))
    backup = Backup(
        locations, sum(each.size_bytes for each in source.parts), cache(partial(loaded_bytes, source))
    )
    if source.manifest is not None:
        backup = replace(
            backup, cluster_mode=source.manifest.cluster_mode, shards=len(source.manifest.shards)
        )
    return Reading(replace(facts, backup=backup), record, origin, takeover, source)


def read_restart(options: UpOptions, plan: ClusterPlan) -> Facts:
    """For `restart` of the running cluster with this plan."""
    facts = Facts(options=options, occasion=Occasion.RESTART, known=plan, ports=THIS_MACHINE)
    return _with_configuration(facts)


def read_scaling(options: UpOptions, plan: ClusterPlan) -> Facts:
    """For `scale`, which leaves the configuration alone."""
    return Facts(options=options, occasion=Occasion.SCALE, known=plan, ports=THIS_MACHINE)


def _refuse_interrupted(facts: Facts, known: ClusterRecord) -> None:
    """The router starts once the data is loaded. Nodes without it would be served empty."""
    plan = facts.known
    assert plan is not None
    directory = plan.directory
    lacks_router = plan.hides_cluster and f"router-{plan.router_port}" not in facts.running
    lacks_backup = bool(facts.options.restore) or is_restoring(directory)

    which = ""
    if not known.formed and (lacks_router or lacks_backup) and not was_opened(plan):
        which = "first"
    elif facts.running and is_restoring(directory):
        which = "last"
    if which:
        raise Failed(
            f"the {which} start in {directory} was interrupted, and its nodes may lack their data: run"
            f" grapevine down --dir {directory}, and repeat that start"
        )


# ---- the configuration -----------------------------------------------------------------------------------


def _with_configuration(facts: Facts) -> Facts:
    """Adds the files that give settings and users, and what the directory remembers of them."""
    known, directory = facts.known, facts.options.directory
    last = None if known is None else read_followed_file(known)
    file = _read_for_restart(facts, last) if facts.occasion.has_launcher else _read_for_start(facts, last)

    options = facts.options
    if file.is_read and file.now is not None and file.now.own:
        options = replace(options, settings=_in_redis_dir(options.settings, file.now))

    facts = replace(
        facts,
        options=options,
        file=file,
        processes_conf=read_processes_conf(directory) if known is None else known.processes_conf,
        overrides=Overrides({}) if known is None else read_overrides(directory),
        users_record=None if known is None else read_users_record(directory),
        password=read_password(directory),
    )
    aclfiles = _read_aclfiles(facts)
    if file.is_read and file.now is not None:  # the line must be as the cluster's settings will have it
        lines = with_one_aclfile(file.now.lines, aclfiles)
        file = replace(file, now=replace(file.now, lines=lines))
    return replace(facts, file=file, aclfiles=aclfiles)


def _read_for_start(facts: Facts, last: FollowedFile | None) -> FileFacts:
    options = facts.options
    if options.file is not None:
        own = _own_parameters(options.file.config) if facts.hides_cluster else {}
        now = FollowedFile(str(options.file.path.absolute()), own=own)
        return FileFacts(last, replace(now, lines=_in_redis_dir(options.file.lines, now)), is_read=True)

    has_redis_conf = last is not None and bool(last.own)
    if facts.hides_cluster and facts.occasion.is_cold and not has_redis_conf:
        path = options.directory.absolute() / OWN_FILE  # also if the directory has moved
        lines = read_given_file(path, options.settings).lines if path.exists() else NO_SETTINGS
        return FileFacts(last, FollowedFile(str(path), lines), is_read=True)
    return FileFacts(last, None if last is None else _with_overridden_lines(last, options.settings))


def _read_for_restart(facts: Facts, last: FollowedFile | None) -> FileFacts:
    """Only a start can give a drop-in its file, because that has its ports."""
    file, typed = facts.options.file, facts.options.settings
    if file is not None:
        first = None if facts.hides_cluster else FollowedFile(str(file.path.absolute()))
        followed = last or first
        if followed is not None and followed.path == str(file.path.absolute()):
            return FileFacts(last, replace(followed, lines=_in_redis_dir(file.lines, followed)), is_read=True)

    added = NO_SETTINGS if file is None else file.lines
    now = None if last is None else _with_overridden_lines(last, added.then(*typed))
    return FileFacts(last, now, added=added)


def _own_parameters(config: Config) -> dict[str, str]:
    """Those of a redis.conf that concern the drop-in as a whole, and no single process."""
    own = {name: config.show(name) or "" for name in ("port", "tls-port", *OF_THE_LAUNCHER)}
    return own | {"dir": str(Path(config.text("dir")).absolute())}


def _in_redis_dir(settings: SharedSettings, file: FollowedFile) -> SharedSettings:
    """In a redis.conf, paths start at its `dir`."""
    return SharedSettings(with_absolute_paths(settings, file.own["dir"])) if file.own else settings


def _with_overridden_lines(last: FollowedFile, typed: SharedSettings) -> FollowedFile:
    """For a command that does not name the file. Only an edit after its --set will end that."""
    if not typed:
        return last
    try:
        present = _in_redis_dir(read_given_file(Path(last.path), typed).lines, last)
    except ConfigError:  # this command does not need the file
        return last
    return replace(last, lines=last.lines.without(typed.values).then(*present.only(typed.values)))


def _read_aclfiles(facts: Facts) -> dict[str, AclFile]:
    """Any source may win. A relative path counts only if no process has such a file of its own."""
    names = {each.partition("=")[2] for each in facts.all_settings.only({"aclfile"})}
    with suppress(ConfigError):  # the spec's configuration reports it
        own = partial_config(facts.options.directory, facts.processes_conf, NO_SETTINGS, {"aclfile"})
        names.add(own.text("aclfile"))

    known = facts.known
    homes = [] if known is None else list(map(known.process_directory, known.processes()))
    found = {}
    for name in filter(None, names):
        path = Path(name)
        if path.is_absolute() or (path.is_file() and not any((each / name).is_file() for each in homes)):
            absolute = name if path.is_absolute() else str(path.absolute())
            try:
                found[name] = found[absolute] = AclFile(absolute, tuple(read_aclfile(path)))
            except RuleError as error:
                found[name] = found[absolute] = AclFile(absolute, problem=str(error))
    return found


# ---- the members' files, and the machine -----------------------------------------------------------------


def _with_cluster_files(facts: Facts, known: ClusterRecord | None) -> Facts:
    directory = facts.options.directory
    facts = replace(
        facts,
        new_passwords=(new_password(), new_password()),
        has_tls=ca_file(directory).exists(),
        drop_in_tls=read_drop_in_tls(directory),
        container=find_container(),
    )
    if known is None or facts.known is None or facts.running:
        return facts

    decided = read_decided(facts.known, key_file_in_use(directory, facts.key_file))
    stored = _find_stored(facts.known, decided, was_stopped=not known.started)
    return replace(facts, decided=decided, stored=stored)


def _find_stored(plan: ClusterPlan, decided: Decided, *, was_stopped: bool) -> Stored:
    """`was_stopped`: the processes have ended in order."""
    config = partial_config(plan.directory, plan.processes_conf, plan.settings, _OF_FILES)
    nodes = list(map(plan.process_directory, plan.nodes()))
    manifest = Path(config.text("appenddirname"), f"{config.text('appendfilename')}.manifest")
    has_snapshot = any((each / config.text("dbfilename")).is_file() for each in nodes)
    ends_with_snapshot = saves_at_stop(config.shown() | {"appendonly": "no"})

    return Stored(
        has_snapshot=has_snapshot,
        has_log=any((each / manifest).is_file() for each in nodes),
        is_snapshot_current=has_snapshot and was_stopped and ends_with_snapshot,
        follows_names=plan.hides_cluster,
        skips_old_log=plan.hides_cluster,
        appendonly=decided.settings.get("appendonly", ""),
    )
