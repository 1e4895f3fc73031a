"""The manager's own backup: a directory with its state, keys, metrics and snapshots, and no live data."""

from __future__ import annotations

import filecmp
import os
import shutil
import sqlite3
import time
from collections.abc import Iterator
from contextlib import closing
from dataclasses import replace
from itertools import count
from pathlib import Path
from typing import Final

from deploy.local.encryption_key import encryption_key
from deploy.spec.plan import MEMCACHED
from gossip.sealing import KEYS_MAX
from manage.following import UNKNOWN
from manage.group_reconciler import source_type
from manage.group_secrets import FOLDER, SHARED_FILE
from manage.groups import members_of, plan_of
from manage.owner_key import OWNER_FILE
from manage.settings import ManagerSettings
from manage.snapshots import UNFINISHED
from manage.state import Group, ManagerState, ManagerStateError, Snapshot, encode, load, save, state_file
from node.config.config_file import read_typed, replace_file
from node.snapshots.disk import Files

SAMPLES_FILE: Final = "samples.db"
_KEPT: Final = (SHARED_FILE, FOLDER, OWNER_FILE, "encryption.key", "prices.json", "tls", "topics", "buckets")
_OWN: Final = (*_KEPT, SAMPLES_FILE, "groups", "snapshots", "state.json")
SET_ASIDE: Final = ".before-restore"
RESTORED: Final = "restored"  # in the options, until a start has asked Kubernetes which groups exist


def back_up(directory: Path, target: Path) -> ManagerState:
    """Copies a manager's directory, also while it runs. `target` appears when it is complete.

    Raises:
        ManagerStateError: there is nothing to copy, or no place for it.
    """
    if target.exists():
        raise ManagerStateError(f"{target} exists already: name a new directory")
    state = _load(directory)
    beside = target.with_name(target.name + UNFINISHED)
    if beside.is_dir() and not all(each.name.lstrip(".").startswith(_OWN) for each in beside.iterdir()):
        raise ManagerStateError(f"{beside} holds other files than a backup's: move it away")
    shutil.rmtree(beside, ignore_errors=True)
    renamed = False
    try:
        beside.mkdir(mode=0o700, parents=True)
        _copy(state, directory, beside, [])
        save(beside, encode(state))
        beside.rename(target)
        renamed = True
        Files().sync_directory(target.parent)
    except (OSError, ManagerStateError) as error:
        shutil.rmtree(target if renamed else beside, ignore_errors=True)
        reason = error.strerror if isinstance(error, OSError) else error
        place = f" ({error.filename})" if isinstance(error, OSError) and error.filename else ""
        raise ManagerStateError(
            f"cannot write {target}: {reason}{place}; the partial backup was removed"
        ) from None
    return state


def restore(source: Path, settings: ManagerSettings) -> list[str]:
    """Restores a backup, and returns lines for the user. The caller holds the directory's lock.

    Raises:
        ManagerStateError, OSError: `source` is not a backup, or the directory already has a state.
    """
    if replace(load(settings.directory), options={}, server="", namespace="") != ManagerState():
        raise ManagerStateError(
            f"{state_file(settings.directory)} exists: move it away, or choose another --dir"
        )
    state = _load(source)
    state.options.pop("context", None)  # this machine may have another kubeconfig
    if state.namespace:
        state.options[RESTORED] = "yes"
    lines: list[str] = []
    _copy(state, source, settings.directory, lines)
    lines += _plan_groups(state, settings)
    listed = {each.folder for each in state.snapshots.values()} | {*state.discarded}
    lines += (
        f"{each}: the backup does not list it, so it stays, and the API does not show it"
        for each in sorted(settings.snapshot_directory("").glob("*"))
        if each.name not in listed
    )
    save(settings.directory, encode(state))  # last: an interrupted restore can be repeated
    return lines


def _load(directory: Path) -> ManagerState:
    if not state_file(directory).exists():
        raise ManagerStateError(
            f"{state_file(directory)} is missing: this is not a manager's directory or backup"
        )
    state = load(directory)
    state.snapshots = {
        name: replace(each, export="") for name, each in state.snapshots.items() if each.status == "available"
    }
    return state


def _copy(state: ManagerState, source: Path, target: Path, notes: list[str]) -> None:
    for snapshot in state.snapshots.values():
        folder = Path("snapshots", snapshot.folder)
        _copy_tree(source / folder, target / folder, notes)
    for name in (*_KEPT, "groups") if state.namespace else _KEPT:  # for pods, it has only their keys
        if (source / name).exists():
            _copy_tree(source / name, target / name, notes)
    try:
        with (
            closing(sqlite3.connect(source / SAMPLES_FILE)) as old,
            closing(sqlite3.connect(target / SAMPLES_FILE)) as new,
        ):
            old.backup(new)
    except sqlite3.Error as error:
        raise ManagerStateError(f"cannot copy {source / SAMPLES_FILE}: {error}") from None


def _copy_tree(source: Path, target: Path, notes: list[str]) -> None:
    """Copies a file or a directory, and flushes the copy. Unlike copytree, it stops at an error."""
    files = Files()
    if source.is_dir():
        files.make_directory(target)
        shutil.copymode(source, target)
        for each in source.iterdir():
            _copy_tree(each, target / each.name, notes)
        files.sync_directory(target)
    elif target.exists() and target == encryption_key(target.parent):
        _merge_keys(source, target)
    elif not target.exists() or not filecmp.cmp(source, target, shallow=False):
        fresh = target.with_name(target.name + UNFINISHED)
        files.copy_end(source, 0, fresh)
        shutil.copystat(source, fresh)
        if target.exists():
            names = (target.with_name(f"{target.name}{SET_ASIDE}-{number}") for number in count(1))
            aside = next(each for each in names if not each.exists())
            os.link(target, aside)
            notes.append(f"{target} differed from the backup's, and is kept as {aside.name}")
        files.replace(fresh, target)


def _merge_keys(source: Path, target: Path) -> None:
    """Adds the backup's keys after the present ones, which newer files may need."""
    present = read_typed(target).splitlines()
    keys = {line.partition("#")[0].strip().lower() for line in present}
    missing = [
        line
        for line in read_typed(source).splitlines()
        if line.partition("#")[0].strip().lower() not in keys | {""}
    ]
    if len(keys - {""}) + len(missing) > KEYS_MAX:
        raise ManagerStateError(
            f"{target} and {source} have over {KEYS_MAX} keys together: remove unused ones"
        )
    if missing:
        replace_file(
            target, "".join(f"{line}\n" for line in (*present, *missing)).encode(errors="surrogateescape")
        )


def _plan_groups(state: ManagerState, settings: ManagerSettings) -> Iterator[str]:
    for group in state.groups.values():
        if state.namespace or settings.group_directory(group.id).exists():
            # Its final snapshot may have failed since, or a newer group may have its name.
            called_off, group.deleting = "; its deletion is called off" if group.deleting else "", False
            unless = (
                " if Kubernetes has them, else starts from its newest snapshot" if state.namespace else ""
            )
            yield f"{group.id}: keeps its nodes and data{unless}{called_off}"
        else:
            yield start_anew(state, group, settings)


def start_anew(state: ManagerState, group: Group, settings: ManagerSettings) -> str:
    """Has a group without nodes created from its newest snapshot. Returns the text of its event."""
    identity = group.id, group.created_s
    own = [each for each in state.snapshots.values() if (each.group.id, each.group.created_s) == identity]
    done = (each for each in own if each.status == "available")
    newest = max(done, key=lambda each: each.taken_s, default=None)
    moved = _create_anew(group, newest, settings)
    text = f"{group.id}: starts " + (
        f"from snapshot {newest.name}" if newest else "empty, without a snapshot"
    )
    text += f"; {', '.join(moved)} get other addresses" if moved else ""
    state.note(time.time(), group.id, source_type(group), f"Restore of the manager: {text}")
    return text


def _create_anew(group: Group, snapshot: Snapshot | None, settings: ManagerSettings) -> list[str]:
    """Forgets what described its lost processes. Returns the nodes that cannot keep their addresses."""
    before = members_of(group, plan_of(group, settings))
    group.formed, group.told, group.failure, group.status = False, None, "", "creating"
    gaps = sorted(set(range(group.port + 1, max(group.ports, default=0))) - set(group.ports))
    group.ports, group.first_shards, group.numbers, group.names, group.target = [], 0, {}, {}, None
    group.restarts, group.promotions, group.outdated, group.leaving = [], [], [], []
    group.joining, group.departing = [], []
    group.migration, group.follows, group.synced = None, UNKNOWN if group.datastore else "", False
    if group.offers_tls:
        group.offers_tls, group.tls_target = False, "preferred"
    group.restore = [] if snapshot is None else [str(settings.snapshot_directory(snapshot.folder))]
    # New nodes get consecutive addresses. So the removed ones start too, and are removed again.
    if gaps and group.engine == MEMCACHED:
        group.target, group.leaving = (group.shards, 0), [port - group.port for port in gaps]
        group.shards += len(gaps)
    elif gaps and not group.cluster_mode:
        group.replicas += len(gaps)
        group.departing = [plan_of(group, settings).address_of(port).host for port in gaps]
    members = members_of(group, plan_of(group, settings))
    if group.cluster_mode:  # its clients find the nodes through the router
        pairs = list(zip(members, before, strict=True))
    else:
        pairs = [(new, old) for new in members for old in before if new.address == old.address]
    group.names = {new.address.host: old.id for new, old in pairs if new.id != old.id}
    return [old.id for new, old in pairs if new.address != old.address]
