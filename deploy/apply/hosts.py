"""The hosts of one run: it locks them, refuses an older copy, and gives them the state that it applies."""

from __future__ import annotations

import fcntl
import getpass
import os
import socket
from collections.abc import Callable, Collection, Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager
from datetime import UTC, datetime
from pathlib import Path

from client.errors import Failed
from deploy.apply.cluster_file import ClusterFile
from deploy.apply.generations import Generation, Standing, following, is_majority, newest, standing
from deploy.apply.host_files import host_folders
from deploy.apply.rotation import gossip_keys
from deploy.apply.session import RESERVED_FILE, STATE_FILE, Session
from deploy.apply.ssh import SSH_AT_ONCE, Ssh, Unreachable
from deploy.apply.state import (
    CA_KEY,
    State,
    decode,
    digest_of,
    directory_differences,
    encode,
    file_differences,
    generated_keys,
    last_applied,
    note_applied,
    shared_files,
)


class Hosts:
    """Those of the file, and those that the directory still has. The methods raise Failed or OSError.

    Attributes:
        sessions: with the hosts that answer.
        obstacles: why the others do not.
        states: of the hosts that have one.
    """

    def __init__(self, file: ClusterFile) -> None:
        self.file = file
        self.sessions: dict[str, Session] = {}
        self.obstacles: dict[str, Failed] = {}
        self.states: dict[str, State] = {}
        self._reserved: dict[str, int] = {}

    # --- reaching them -------------------------------------------------------------------------------

    def connect(self) -> None:
        ssh = Ssh(self.file.ssh_user, {})

        def connect_to(host: str) -> None:
            self.sessions[host] = Session(ssh, host)

        self._on_each(self._addresses(), connect_to)

    def _addresses(self) -> dict[str, str]:
        """By host. A host that the file has only renamed counts once."""
        named = {each.host: each.address.host for each in self.file.members}
        folders = host_folders(self.file.directory).items()
        return {name: each.address for name, each in folders if each.address not in named.values()} | named

    def _on_each(self, hosts: Collection[str], act: Callable[[str], None]) -> None:
        """A host at which that fails has an obstacle from then on."""

        def attempt(host: str) -> None:
            try:
                act(host)
            except Failed as error:
                self.obstacles[host] = error
                if session := self.sessions.pop(host, None):
                    session.close()

        with ThreadPoolExecutor(SSH_AT_ONCE) as pool:
            list(pool.map(attempt, list(hosts)))

    def close(self) -> None:
        self._on_each(self.sessions, lambda host: self.sessions.pop(host).close())

    def lock(self) -> None:
        """All runs take the locks in one order, so that one of two gets them all."""
        owner, addresses = _author(), self._addresses()
        for host in sorted(self.sessions, key=addresses.__getitem__):
            try:
                holder = self.sessions[host].lock(owner)
            except Failed as error:
                raise Failed(f"{host}: {error}\nnothing was changed") from None
            if holder:
                raise Failed(
                    f"another run has locked {host} ({holder}): wait for its end\nnothing was changed"
                )

    def read(self) -> None:
        contents: dict[str, bytes | None] = {}

        def read_at(host: str) -> None:
            contents[host] = self.sessions[host].read(STATE_FILE)
            if host in self.file.layout.hosts:  # another cluster may have a former host by now
                number = self.sessions[host].read(RESERVED_FILE) or b"0"
                if not number.strip().isdigit():
                    raise Failed(f"{RESERVED_FILE} is damaged: delete it, and run this again")
                self._reserved[host] = int(number)

        self._on_each(self.sessions, read_at)
        self.states = {
            host: decode(content, f"{STATE_FILE} on {host}")
            for host, content in sorted(contents.items())
            if content is not None
        }

    def require_majority(self) -> None:
        voting = self.file.layout.voting_hosts
        reached = [host for host, session in self.sessions.items() if session.is_open]
        if is_majority(reached, voting):
            return

        def trouble(host: str) -> str:
            error = self.obstacles.get(host)
            way_out = (
                ", or take it out of the file" if isinstance(error, Unreachable) and error.is_off else ""
            )
            return f"{host}: {error or 'its ssh connection has ended. Run this again'}{way_out}"

        troubles = [trouble(host) for host in voting if host not in reached]
        needed = "a run needs more than half of the machines and witnesses, or another one could be at work"
        raise Failed("\n".join([*troubles, needed, "nothing was changed"]))

    # --- their state ---------------------------------------------------------------------------------

    def _generations(self) -> tuple[Generation | None, list[Generation]]:
        """The directory's, and those of the hosts."""
        own = last_applied(self.file.directory)
        return own.generation if own else None, [each.generation for each in self.states.values()]

    def standing(self) -> Standing:
        return standing(*self._generations(), has_directory=bool(host_folders(self.file.directory)))

    def latest(self) -> State | None:
        """The most complete copy of the newest state.

        Only a machine's files count. They choose the wheel, which the next run installs as root everywhere.
        """
        generation, layout = newest(*self._generations()), self.file.layout
        copies = (
            each if host in layout.zones else each.part_for(host, layout)
            for host, each in self.states.items()
            if each.generation == generation
        )
        return max(copies, key=lambda each: (len(each.keys), len(each.files)), default=None)

    def refuse_foreign(self) -> None:
        if self.standing() is not Standing.FOREIGN:
            return

        by_cluster: dict[str, list[str]] = {}
        for host, state in self.states.items():
            by_cluster.setdefault(state.generation.cluster, []).append(host)
        groups = "; ".join(", ".join(hosts) for hosts in by_cluster.values())
        if len(by_cluster) > 1:
            trouble = f"the hosts belong to different clusters ({groups}): correct {self.file.path}"
        else:
            trouble = (
                f"another cluster than that of {self.file.directory} has {groups}: correct {self.file.path}."
                " If you mean that cluster, move the directory away"
            )
        raise Failed(f"{trouble}\nnothing was changed")

    def require_current(self) -> None:
        self.refuse_foreign()
        if (found := self.standing()) is Standing.CURRENT:
            return

        file, latest = self.file, self.latest()
        assert latest is not None
        differences = file_differences(file.text, latest.file) if latest.file else []
        if found is Standing.OLDER and latest.files:
            differences += directory_differences(shared_files(file.directory), latest.files)

        verdict = "this copy is older" if found is Standing.OLDER else "this copy may be older"
        lines = [
            f"{verdict}: the hosts have generation {latest.generation.number}, from {latest.author}",
            *(f"  {each}" for each in differences),
            f"fetch it, and make your change in that one: grapevine apply {file.path} --fetch",
            "nothing was changed",
        ]
        raise Failed("\n".join(lines))

    def publish(self) -> None:
        """Gives the file and its directory to the hosts that lack them. Fails if the lock is lost."""
        self.require_majority()
        state, layout = self._next_state(), self.file.layout
        self._reserve(state.generation.number)
        if (own := last_applied(self.file.directory)) is None or own.generation != state.generation:
            note_applied(self.file.directory, state)

        def store(host: str) -> None:
            if self.states.get(host) != (part := state.part_for(host, layout)):
                self.sessions[host].store(STATE_FILE, encode(part))
                self.states[host] = part

        # The machines come first: a host that tells of a generation proves that it can be fetched.
        self._on_each(self.sessions.keys() & layout.zones, store)
        if self.sessions.keys().isdisjoint(layout.zones):
            troubles = (f"{host}: {self.obstacles[host]}" for host in layout.zones)
            raise Failed("\n".join([*troubles, "no machine has taken the cluster's state"]))
        self._on_each(self.sessions.keys() & layout.hosts, store)
        self.require_majority()
        self.erase(self.sessions.keys() - layout.hosts)

    def _reserve(self, number: int) -> None:
        def reserve_at(host: str) -> None:
            if self._reserved[host] < number:
                self.sessions[host].store(RESERVED_FILE, b"%d\n" % number)
                self._reserved[host] = number

        self._on_each(self.sessions.keys() & self._reserved, reserve_at)
        self.require_majority()

    def _next_state(self) -> State:
        directory, latest = self.file.directory, self.latest()
        files = shared_files(directory)
        digest = digest_of(self.file.text, files)
        name = gossip_keys(directory).ids[0]  # all copies of a directory of 0.13 choose the same
        generation = following(*self._generations(), max(self._reserved.values()), digest, name)

        keys = generated_keys(directory, files)
        if latest is not None and CA_KEY in latest.keys:  # its machines may have been off during a fetch
            keys.setdefault(CA_KEY, latest.keys[CA_KEY])
        author = latest.author if latest is not None and latest.generation == generation else _author()
        return State(generation, author, self.file.text, files, keys)

    def erase(self, hosts: Collection[str]) -> None:
        """Deletes this cluster's state there. Another cluster may have one of them by now."""
        own, _ = self._generations()

        def erase_at(host: str) -> None:
            if (
                own is not None
                and host in self.states
                and self.states[host].generation.cluster == own.cluster
            ):
                self.sessions[host].erase()
                del self.states[host]

        self._on_each(hosts, erase_at)


@contextmanager
def reached(file: ClusterFile, *, locks: bool) -> Iterator[Hosts]:
    """Yields the hosts with their states. Raises Failed if another run is at work."""
    hosts = Hosts(file)
    with _alone(file.directory):
        try:
            hosts.connect()
            if locks:
                hosts.lock()
            hosts.read()
            yield hosts
        finally:
            hosts.close()


@contextmanager
def _alone(directory: Path) -> Iterator[None]:
    """Keeps a second run out of the directory, also one that locks no host."""
    if not directory.exists():
        yield
        return

    descriptor = os.open(directory, os.O_RDONLY)
    try:
        try:
            fcntl.flock(descriptor, fcntl.LOCK_EX | fcntl.LOCK_NB)
        except BlockingIOError:
            raise Failed(f"another run is at work in {directory}: wait for its end") from None
        yield
    finally:
        os.close(descriptor)


def _author() -> str:
    try:
        user = getpass.getuser()
    except OSError:  # a container may have no name for its user
        user = str(os.getuid())
    return f"{user}@{socket.gethostname()} at {datetime.now(UTC):%Y-%m-%d %H:%M} UTC"
