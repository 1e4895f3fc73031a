"""Gives a workstation the file, the directory and the wheel that were last applied, from the hosts."""

from __future__ import annotations

import shutil
import tempfile
from collections.abc import Iterator, Mapping
from contextlib import contextmanager
from itertools import count
from pathlib import Path
from typing import TYPE_CHECKING

from client.errors import Failed
from deploy.apply.cluster_file import WHEELS, ClusterFile, read_cluster_file, read_outline, version_of
from deploy.apply.generations import Standing
from deploy.apply.host_files import host_folders, short_digest
from deploy.apply.hosts import Hosts, reached
from deploy.apply.state import (
    CA_KEY,
    FETCHED_WHEEL,
    SET_ASIDE,
    State,
    certificates_in,
    digest_of,
    file_differences,
    last_applied,
    note_applied,
    shared_files,
)
from deploy.installed import INSTALLED
from deploy.local.access.certificates import read_certificates
from deploy.local.access.own_certificate import fits_key
from deploy.machines.directory import refuse_other_files
from node.config.config_file import replace_file

if TYPE_CHECKING:
    from deploy.local.report import InteractiveReporter


@contextmanager
def current_copy(
    path: Path, reporter: InteractiveReporter, *, dry_run: bool
) -> Iterator[tuple[ClusterFile, Hosts]]:
    """Yields the file and its hosts, which are locked unless it is a dry run. Raises Failed or OSError.

    A workstation that has nothing but the last applied file gets the rest. A dry run does not keep that.
    """
    outline = read_outline(path)
    reporter.progress("asking the hosts for the cluster's state")
    with reached(outline, locks=not dry_run) as hosts, tempfile.TemporaryDirectory() as scratch:
        hosts.require_majority()
        directory, latest = outline.directory, hosts.latest()
        if hosts.standing() is Standing.ABSENT and not file_differences(outline.text, _whole(latest).file):
            directory = Path(scratch, directory.name) if dry_run else directory
            _fetch_directory(hosts, _whole(latest), directory, reporter)
        else:
            hosts.require_current()

        file = read_cluster_file(path, directory)
        if file.text != outline.text:
            raise Failed(f"{path} has just been edited: run this again")
        yield file, hosts


def fetch(path: Path, reporter: InteractiveReporter, *, dry_run: bool) -> None:
    """Changes no host. What the workstation has edited is set aside. Raises Failed or OSError."""
    outline = read_outline(path)
    reporter.progress("asking the hosts for the cluster's state")
    with reached(outline, locks=False) as hosts:
        reporter.quiet()
        for host, error in hosts.obstacles.items():
            reporter.warn(f"{host} was not asked: {error}")
        hosts.refuse_foreign()

        state = _whole(hosts.latest())
        for line in (differences := file_differences(outline.text, state.file)):
            reporter.note(line)
        if dry_run:
            reporter.note(f"would fetch generation {state.generation.number}, from {state.author}")
            return

        # The file comes first. Beside a current directory, an older file would pass for an edit.
        if differences:
            kept = _unused(path.with_name(f"{path.name}.mine"))
            replace_file(kept, outline.text)
            replace_file(path, state.file)
            reporter.note(f"replaced {path}. Yours is now {kept}")

    # The fetched file may name other hosts.
    with reached(read_outline(path), locks=False) as hosts:
        if _whole(hosts.latest()).generation != state.generation:
            raise Failed("the hosts of the fetched file have a newer one: run this again")
        _fetch_directory(hosts, _whole(hosts.latest()), outline.directory, reporter)


def _whole(state: State | None) -> State:
    if state is None:
        raise Failed(
            "no host that answers has a cluster's state. For a cluster of 0.13, first run grapevine apply on"
            " the workstation that has its directory"
        )
    if not state.files:
        raise Failed(
            f"no machine that answers has generation {state.generation.number}, from {state.author}: start"
            " one, or copy the file and the directory from that workstation"
        )
    return state


def _fetch_directory(hosts: Hosts, state: State, directory: Path, reporter: InteractiveReporter) -> None:
    """The generation is noted last, so that an interrupted fetch leaves an older copy."""
    if not host_folders(directory) and last_applied(directory) is None:
        refuse_other_files(directory, {SET_ASIDE, *(Path(name).parts[0] for name in state.files)})
    directory.mkdir(mode=0o700, exist_ok=True)
    directory.chmod(0o700)
    before = shared_files(directory)
    if before and before != state.files and not _is_superseded(directory, before, state):
        reporter.note(f"kept the directory's earlier files in {_set_aside(directory, before)}")

    for name in before.keys() - state.files.keys():
        (directory / name).unlink()
    for folder in {Path(name).parts[0] for name in before if name.endswith("/units")}:
        if f"{folder}/units" not in state.files:
            shutil.rmtree(directory / folder)
    _write(directory, state.files)

    for warning in (*_fetch_keys(hosts, state, directory), *_fetch_wheel(hosts, directory)):
        reporter.warn(warning)
    note_applied(directory, state)
    reporter.quiet()
    reporter.note(f"fetched generation {state.generation.number}, from {state.author}")


def _is_superseded(directory: Path, files: Mapping[str, bytes], state: State) -> bool:
    """Whether the directory is an earlier generation that nobody has edited."""
    own = last_applied(directory)
    if own is None or own.generation.number >= state.generation.number:
        return False
    return digest_of(own.file, files) == own.generation.digest


def _set_aside(directory: Path, files: Mapping[str, bytes]) -> Path:
    keys = (key for _, key in certificates_in(files) if (directory / key).exists())
    kept = _unused(directory / SET_ASIDE) / directory.name  # deeper than a host's folder
    _write(kept, {**files, **{key: (directory / key).read_bytes() for key in keys}})
    return kept


def _unused(path: Path) -> Path:
    numbered = (path.with_name(f"{path.name}.{number}") if number > 1 else path for number in count(1))
    return next(each for each in numbered if not each.exists())


def _write(directory: Path, files: Mapping[str, bytes]) -> None:
    for name, content in files.items():
        (directory / name).parent.mkdir(mode=0o700, parents=True, exist_ok=True)
        replace_file(directory / name, content)


def _fetch_keys(hosts: Hosts, state: State, directory: Path) -> Iterator[str]:
    """A key that the state lacks is on the host that uses it. Yields warnings."""
    for certificate, key in certificates_in(state.files):
        chain, path = read_certificates(directory / certificate), directory / key
        if not chain or fits_key(chain[0], path):
            continue

        content = state.keys.get(key)
        if content is None and (session := hosts.sessions.get(Path(key).parts[0])):
            content = session.read(f"{INSTALLED}/{path.name}")
        if path.exists() and key == CA_KEY:  # it may be the only copy of another CA's key
            path.replace(_unused(path.with_name("ca.key.mine")))
        if content is not None:
            replace_file(path, content)

        if not fits_key(chain[0], path):
            path.unlink(missing_ok=True)
            use = "a new certificate needs" if key == CA_KEY else "its host needs"
            yield f"no host has given {key}, which {use}: copy it from the workstation of {state.author}"


def _fetch_wheel(hosts: Hosts, directory: Path) -> Iterator[str]:
    """Yields a warning if no host has it."""
    folder = host_folders(directory)[next(iter(hosts.file.layout.zones))].path
    name, _, digest = (folder / "wheel").read_text().strip().partition(" ")
    place = directory / FETCHED_WHEEL
    for older in place.glob(WHEELS):
        if older.name == name and short_digest(older.read_bytes()) == digest:
            return
        older.unlink()
    if not name:
        return

    name = Path(name).name
    for session in hosts.sessions.values():
        content = session.read(f"/opt/grapevine-{version_of(Path(name))}-{digest[:8]}/{name}")
        if content is not None and short_digest(content) == digest:
            _write(place, {name: content})
            return
    yield f"no host has installed {name} yet: get it from your colleague"
