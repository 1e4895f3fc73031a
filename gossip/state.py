"""The format of a member's state file, and the lock on its directory.

`grapevine-state.msgpack`:

    offset  bytes
    0       8   magic  b"GRAPEVIN"
    8       4   format version, little endian
    12      4   length of the body, little endian
    16      8   xxh64 of bytes 0..15 and the body, little endian
    24      n   body: msgpack map {"member_id": ..., "cluster_id": ..., "incarnation": ..., ...}

The file is replaced atomically, in space that was allocated in advance (foundation/durable_files.py). So even
on a full disk a voter can persist its votes and a shard can fail over.

A damaged file is refused, not repaired or ignored. It holds promises to other members, and voting without
them could decide two different values. An operator can move the file away; the process then starts as a new
member with a new id.

Rejected: an append-only log of promises. Writes would be faster, but the state is at most a few hundred KB
and changes rarely, and a log needs compaction.

The functions here block; the shell calls them from a worker thread where that matters.
"""

from __future__ import annotations

import contextlib
import errno
import fcntl
import os
import struct
from collections.abc import Mapping
from pathlib import Path
from types import TracebackType
from typing import Final, Protocol

import msgpack  # type: ignore[import-untyped]
import xxhash

from foundation.durable_files import replace_file
from gossip.chunked_table import ChunkedTable
from gossip.votes import Plain

STATE_FILE: Final = "grapevine-state.msgpack"
LOCK_FILE: Final = "grapevine.lock"
MAGIC: Final = b"GRAPEVIN"
FORMAT_VERSION: Final = 1
BODY_BYTES_MAX: Final = 64 * 1024 * 1024  # 1,000 members and 500 shards need about one hundredth

_PACKER_BYTES: Final = 1024  # a buffer grows as needed, and msgpack's default is large
_HEADER: Final = struct.Struct("<8sII")
_CHECKSUM: Final = struct.Struct("<Q")


class StateError(Exception):
    """The state file or its directory cannot be used; the text names it and says what to do."""


class AlreadyRunning(StateError):
    """Another process holds the directory."""


class Encryption(Protocol):
    """Encrypts and decrypts the content of a file."""

    def seal(self, content: bytes) -> bytes: ...
    def open(self, content: bytes) -> bytes:
        """Decrypts the content. Raises OSError with the reason in `strerror`."""


def await_directory(directory: Path) -> None:
    """Blocks while another process holds the directory. `StateDirectory` reports what else is wrong."""
    with contextlib.suppress(OSError), (directory / LOCK_FILE).open("rb") as lock:
        fcntl.flock(lock, fcntl.LOCK_EX)


class StateDirectory:
    """A directory that belongs to one running member, from construction until `close`.

    Args:
        encryption: encrypts the state file; None if it is plain.

    Raises (construction):
        AlreadyRunning: another live process holds it.
        StateError: it cannot be created or written.
    """

    def __init__(self, directory: Path, encryption: Encryption | None = None) -> None:
        self.directory = directory
        self.path = directory / STATE_FILE
        self._encryption = encryption
        self._packer = StatePacker()

        try:
            directory.mkdir(parents=True, exist_ok=True)
            self._lock_fd = os.open(directory / LOCK_FILE, os.O_RDWR | os.O_CREAT | os.O_CLOEXEC, 0o644)
        except OSError as error:
            raise StateError(
                f"cannot use the directory {directory}: {error.strerror}."
                " Choose another with --dir, or make it writable"
            ) from error

        try:
            fcntl.flock(self._lock_fd, fcntl.LOCK_EX | fcntl.LOCK_NB)
        except OSError as error:
            holder = os.pread(self._lock_fd, 32, 0).decode("ascii", "replace").strip() or "unknown"
            os.close(self._lock_fd)
            if error.errno not in (errno.EAGAIN, errno.EACCES):
                raise StateError(f"cannot lock {directory / LOCK_FILE}: {error.strerror}") from error
            raise AlreadyRunning(
                f"a node is already running in {directory} (process {holder})."
                " Stop it, or choose another directory"
            ) from error

        with contextlib.suppress(OSError):  # on a full disk the lock still holds, only without our pid
            # Truncating first would free the block.
            length = os.pwrite(self._lock_fd, b"%d\n" % os.getpid(), 0)
            os.ftruncate(self._lock_fd, length)

    def load(self) -> dict[str, Plain] | None:
        """Returns the last saved state; None if there is no file.

        Raises:
            StateError: the file is damaged, foreign, or of a newer version.
        """
        try:
            content = self.path.read_bytes()
        except FileNotFoundError:
            return None
        except OSError as error:
            raise StateError(f"cannot read the state file {self.path}: {error.strerror}") from error

        if self._encryption is not None:
            try:
                content = self._encryption.open(content)
            except OSError as error:
                raise StateError(
                    f"cannot open the state file {self.path}: {error.strerror}. Bring the key back, or move"
                    " the file away: this member then joins as a new one"
                ) from error
        return decode_state(content, str(self.path))

    def save(self, state: Mapping[str, Plain]) -> None:
        """Replaces the file; when this returns the new content survives a power loss.

        Raises:
            StateError: it could not be written, and the old content remains. The member must not vote until a
                save succeeds.
        """
        try:
            content = encode_state(state, self._packer)
            replace_file(self.path, content if self._encryption is None else self._encryption.seal(content))
        except OSError as error:
            raise StateError(f"cannot write the state file {self.path}: {error.strerror}") from error

    def close(self) -> None:
        """Releases the directory's lock. Repeating the call does nothing."""
        if self._lock_fd >= 0:
            os.close(self._lock_fd)  # closing the descriptor releases the lock
            self._lock_fd = -1

    def __enter__(self) -> StateDirectory:
        return self

    def __exit__(
        self, kind: type[BaseException] | None, error: BaseException | None, trace: TracebackType | None
    ) -> None:
        self.close()


class StatePacker:
    """Packs one member's states as msgpack does, and keeps the bytes of each chunk until it changes."""

    def __init__(self) -> None:
        self._chunks: dict[tuple[tuple[str, ...], int], tuple[Mapping[str, Plain], bytes]] = {}

    def pack(self, item: Plain, path: tuple[str, ...] = ()) -> bytes:
        """`path`: the names that lead to this part of the state."""
        if isinstance(item, ChunkedTable):
            pieces = [self._pack_chunk(chunk, (path, at)) for at, chunk in enumerate(item.chunks) if chunk]
        elif isinstance(item, dict):
            pieces = [_packed(name) + self.pack(each, (*path, name)) for name, each in item.items()]
        else:
            return _packed(item)
        return b"".join([_map_header(len(item)), *pieces])

    def _pack_chunk(self, chunk: Mapping[str, Plain], place: tuple[tuple[str, ...], int]) -> bytes:
        last = self._chunks.get(place)
        if last is None or last[0] is not chunk:
            last = self._chunks[place] = chunk, _packed(chunk).removeprefix(_map_header(len(chunk)))
        return last[1]


def _packed(item: Plain) -> bytes:
    packed: bytes = msgpack.packb(item, use_bin_type=True, default=_as_dict, buf_size=_PACKER_BYTES)
    return packed


def _as_dict(item: object) -> dict[str, Plain]:
    if not isinstance(item, ChunkedTable):
        raise TypeError(f"a state cannot hold {type(item).__name__}")
    return {name: entry for chunk in item.chunks for name, entry in chunk.items()}


def _map_header(count: int) -> bytes:
    header: bytes = msgpack.Packer(buf_size=_PACKER_BYTES).pack_map_header(count)
    return header


def encode_state(state: Mapping[str, Plain], packer: StatePacker | None = None) -> bytes:
    """The file's content for this state."""
    body = _packed(state) if packer is None else packer.pack(state)
    if len(body) > BODY_BYTES_MAX:
        raise StateError(f"the state to keep has {len(body)} bytes, at most {BODY_BYTES_MAX} are allowed")
    header = _HEADER.pack(MAGIC, FORMAT_VERSION, len(body))
    return header + _CHECKSUM.pack(xxhash.xxh64_intdigest(header + body)) + body


def decode_state(content: bytes, path: str) -> dict[str, Plain]:
    """The state in a file's content; `path` is for the error text.

    Raises:
        StateError: not a whole, undamaged state file of a version that we read.
    """
    start = _HEADER.size + _CHECKSUM.size
    if len(content) < start:
        raise _damaged(path, f"{len(content)} bytes are too few")

    magic, version, body_bytes = _HEADER.unpack_from(content)
    if magic != MAGIC:
        raise StateError(
            f"{path} is not a state file of Grapevine."
            " Move it away if it is not needed, or choose another directory"
        )
    if version != FORMAT_VERSION:
        raise StateError(
            f"the state file {path} has format {version}, this program reads {FORMAT_VERSION}."
            " Run the version that wrote it"
        )

    if body_bytes != len(content) - start:
        raise _damaged(path, f"{len(content) - start} bytes where {body_bytes} were written")
    (checksum,) = _CHECKSUM.unpack_from(content, _HEADER.size)
    body = content[start:]
    if checksum != xxhash.xxh64_intdigest(content[: _HEADER.size] + body):
        raise _damaged(path, "its checksum does not match")

    try:
        state = msgpack.unpackb(body, raw=False, use_list=False, strict_map_key=True)
    except (ValueError, msgpack.UnpackException) as error:
        raise _damaged(path, "its body cannot be unpacked") from error
    if not isinstance(state, dict):
        raise _damaged(path, "its body is not a map")
    return state


def _damaged(path: str, why: str) -> StateError:
    return StateError(
        f"the state file {path} is damaged: {why}. Move it away: this member then joins as a new one"
    )
