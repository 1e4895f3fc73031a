"""Applies the users and settings of a backup, or names those that a restore leaves out."""

from __future__ import annotations

from collections.abc import Mapping
from typing import TYPE_CHECKING

import trio

from client.call import call, call_ok
from client.connection import NoAnswer
from client.errors import Failed
from client.inspection.discovery import members_at
from client.login import present_login
from client.resp import as_bytes
from client.settings import as_dict, member_with_file, parameters, set_in_cluster, write_to_file
from deploy.advice.parameter_checks import check_parameters
from deploy.backups.decoding import read_aux
from node.acl.foreign_rules import parse_acl_list
from node.backups.cluster_state import ClusterState, without_passwords

if TYPE_CHECKING:
    from client.resp import Reply
    from client.topology import Address
    from deploy.backups.backup_files import BackupSource
    from deploy.local.report import Reporter


async def missing_state(address: Address, source: BackupSource) -> ClusterState:
    """The backup's users and settings that the cluster lacks, or has with other values.

    Raises:
        Failed: they cannot be read.
    """
    if source.manifest is None:
        return ClusterState()
    part = source.parts[0]
    try:
        saved = ClusterState.from_aux(await trio.to_thread.run_sync(read_aux, part, abandon_on_cancel=True))
    except OSError as error:
        raise Failed(f"cannot read {part.path}: {error.strerror}") from None
    except ValueError as error:
        raise Failed(f"{part.path}: its users or settings are damaged ({error})") from None
    lines = await _listing(address, "ACL", "LIST") if saved.users or saved.default_rules else []
    users = parse_acl_list([each for each in lines if isinstance(each, bytes)])
    settings = as_dict(await _listing(address, "GRAPEVINE", "CONFIG", "GET")) if saved.settings else {}
    return ClusterState(
        dict(saved.users.items() - users.items()),
        dict(saved.settings.items() - settings.items()),
        "" if saved.default_rules == without_passwords(users.get("default", "")) else saved.default_rules,
    )


async def _listing(address: Address, *words: str) -> list[Reply]:
    """Empty if we cannot see it, so that all of the backup's count as missing."""
    try:
        reply = await call(address, *words)
    except NoAnswer:
        return []
    return reply if isinstance(reply, list) else []


def name_left_out(state: ClusterState, source: BackupSource, reporter: Reporter) -> None:
    for kind, names in (("users", state.users), ("settings", state.settings)):
        if names:
            reporter.note(
                f"the backup's {kind} are not restored: {', '.join(sorted(names))}. To apply them, run"
                f" grapevine restore --without-keys --with-{kind} --from {source.place}"
            )
    if state.default_rules:
        reporter.note(
            "the backup's user default is not restored, because members and tools may log in with it. Its"
            f" rules, for ACL SETUSER: {state.default_rules}"
        )


async def check_users_last(address: Address, users: Mapping[str, str]) -> None:
    """Raises Failed at a drop-in with an aclfile, whose next start would drop these users."""
    if not users or member_with_file(await members_at(address)) is None:
        return
    if aclfile := (await parameters(address, "aclfile"))["aclfile"]:
        lines = "".join(f"\nuser {name} {rules}" for name, rules in sorted(users.items()))
        raise Failed(
            f"this drop-in takes its users from {aclfile}, so nothing was changed. Leave --with-users out,"
            f" put these lines there, and send ACL LOAD:{lines}"
        )


async def apply_state(address: Address, state: ClusterState, reporter: Reporter) -> None:
    """Other users and settings stay. Raises Failed with those that were refused, after applying the rest."""
    problems = await _apply_users(address, state.users, reporter)
    if state.settings:  # last, because they may change who can connect
        problems += await _apply_settings(address, state.settings, reporter)
    if problems:
        raise Failed(f"everything else is restored, but not {'; '.join(problems)}")


async def _apply_users(address: Address, users: Mapping[str, str], reporter: Reporter) -> list[str]:
    problems, restored = [], []
    for name, rules in sorted(users.items()):
        if name == present_login().user:
            reporter.note(f"the user {name} stays as it is, because this command is logged in with it")
            continue
        try:
            await call_ok(address, "ACL", "SETUSER", *map(as_bytes, (name, "reset", *rules.split(" "))))
        except (Failed, NoAnswer) as error:
            problems.append(f"the user {name} ({error})")
        else:
            restored.append(name)
            reporter.note(f"restored the user {name}")

    try:
        if restored and (drop_in := member_with_file(await members_at(address))):
            await write_to_file(drop_in, {}, restored)
    except Failed as error:
        problems.append(f"the users' lines in the drop-in's file ({error}): send CONFIG REWRITE")
    return problems


async def _apply_settings(address: Address, settings: Mapping[str, str], reporter: Reporter) -> list[str]:
    """Leaves out a setting that does harm here, such as the maxmemory of a cluster with more shards."""
    members, problems = await members_at(address), []
    harmless: dict[str, str] = {}
    has_harm = bool(await check_parameters(members, settings))
    for name, value in sorted(settings.items()):
        if has_harm and (findings := await check_parameters(members, {**harmless, name: value})):
            problems.append(f"the setting {name}={value} ({findings[0]}): grapevine config set can force it")
        else:
            harmless[name] = value
    if not harmless:
        return problems
    try:
        if drop_in := member_with_file(members):
            await write_to_file(drop_in, harmless)
        notes = await set_in_cluster(members, list(harmless.items()))
    except Failed as error:
        return [*problems, f"the settings {', '.join(harmless)} ({error})"]
    for line in (f"restored the settings {', '.join(harmless)}", *notes):
        reporter.note(line)
    return problems
