"""What the hosts keep of a cluster for its workstations, and which host gets which part.

    every host                        the generation, and who has applied it when
    the machines                      also the file, and the directory without its private keys
    those that serve no application   also the generated keys: the CA's, and those of the hosts' certificates

A key that the user has brought is in no state: it may vouch for more than this cluster.
"""

from __future__ import annotations

import hashlib
import json
import re
import tomllib
from collections.abc import Iterator, Mapping
from dataclasses import dataclass, field, replace
from pathlib import Path, PurePosixPath
from typing import Any, Final

import msgspec

from client.errors import Failed
from deploy.apply.generations import Generation
from deploy.local.access.certificates import is_generated, read_certificates
from deploy.local.access.own_certificate import fits_key
from deploy.machines.directory import ENVIRONMENT_FILE, GOSSIP_KEYS, OWN_NAMES
from deploy.machines.layout import Layout
from node.config.config_file import replace_file
from node.config.redis_conf import BY_ANY_NAME, UNPRINTED

FORMAT: Final = 1
APPLIED_FILE: Final = ".applied.json"
FETCHED_WHEEL: Final = ".wheel"
SET_ASIDE: Final = ".mine"  # what a fetch has replaced; later ones get a number
CA_KEY: Final = "tls/ca.key"
KEY_NAMES: Final = {"ca.crt": "ca.key", "node.crt": "node.key", "app.pem": "app.key"}  # by certificate
_SHARED_NAMES: Final = (*sorted(OWN_NAMES), "tls/ca.crt", f"tls/{GOSSIP_KEYS}")
_OF_HOST: Final = re.compile(r"[^./\0][^/\0]*/(address|wheel|units|etc/(?!\.\.?\Z)[^/\0]+)")
_PRIVATE_KEY: Final = re.compile(rb"-----BEGIN [A-Z0-9 ]*PRIVATE KEY-----.*?-----END [^\n]*\n?", re.DOTALL)


@dataclass(frozen=True, slots=True)
class State:
    """The directory notes the one that it has last applied or fetched, without `files` and `keys`.

    Attributes:
        author: who has applied it, and when.
        file: the TOML.
        files, keys: by their paths in the directory.
    """

    generation: Generation
    author: str
    file: bytes = field(default=b"", repr=False)
    files: dict[str, bytes] = field(default_factory=dict, repr=False)
    keys: dict[str, bytes] = field(default_factory=dict, repr=False)
    format: int = FORMAT

    def part_for(self, host: str, layout: Layout) -> State:
        if host not in layout.zones:
            return State(self.generation, self.author)
        return replace(self, keys={}) if host in layout.app_hosts else self


@dataclass(frozen=True, slots=True)
class _Numbered:
    format: int


def decode(content: bytes, where: str) -> State:
    """Raises Failed."""
    try:
        if msgspec.json.decode(content, type=_Numbered).format != FORMAT:
            raise Failed(f"{where} is of a newer Grapevine: upgrade this one")
        state = msgspec.json.decode(content, type=State)
        keys_of(state.file)
    except (msgspec.DecodeError, tomllib.TOMLDecodeError) as error:
        raise Failed(f"{where} is damaged ({error}): delete it, and run this again") from None

    for name in (*state.files, *state.keys):
        if name not in (*_SHARED_NAMES, CA_KEY) and not _OF_HOST.fullmatch(name):
            raise Failed(f"{where} names {name!r}, which is no file of a cluster's directory: delete it")
    return state


def encode(state: State) -> bytes:
    return msgspec.json.encode(state)


def last_applied(directory: Path) -> State | None:
    """None before the first run, and in a directory of 0.13. Raises Failed or OSError."""
    path = directory / APPLIED_FILE
    return decode(path.read_bytes(), str(path)) if path.exists() else None


def note_applied(directory: Path, state: State) -> None:
    replace_file(directory / APPLIED_FILE, encode(replace(state, files={}, keys={})))


def shared_files(directory: Path) -> dict[str, bytes]:
    """What all workstations must have alike. The folders keep the order of their age, for `access_in`."""
    paths = [directory / name for name in _SHARED_NAMES]
    for units in sorted(directory.glob("[!.]*/units"), key=lambda each: each.stat().st_mtime_ns):
        etc = sorted(each for each in units.parent.glob("etc/*") if each.suffix not in (".key", ".new"))
        paths += [*etc, units.with_name("address"), units.with_name("wheel"), units]
    contents = {str(each.relative_to(directory)): _public_part(each) for each in paths if each.is_file()}
    return {name: content for name, content in contents.items() if content is not None}


def _public_part(path: Path) -> bytes | None:
    """None for a private key under another name, such as node.key.old."""
    content = path.read_bytes()
    if path.name == ENVIRONMENT_FILE or (public := without_keys(content)) == content:
        return content
    return public if b"CERTIFICATE-----" in public else None


def without_keys(pem: bytes) -> bytes:
    """One file may have both a certificate and its private key."""
    return _PRIVATE_KEY.sub(b"", pem)


def certificates_in(files: Mapping[str, bytes]) -> Iterator[tuple[str, str]]:
    """The path of each certificate that has a key in the directory, and the path of that key."""
    for path in map(PurePosixPath, files):
        if path.name in KEY_NAMES and (path.name == "ca.crt") == (path.parent.name == "tls"):
            yield str(path), str(path.with_name(KEY_NAMES[path.name]))


def generated_keys(directory: Path, files: Mapping[str, bytes]) -> dict[str, bytes]:
    return {
        key: (directory / key).read_bytes()
        for certificate, key in certificates_in(files)
        for first in read_certificates(directory / certificate)[:1]
        if is_generated(first) and fits_key(first, directory / key)
    }


def keys_of(file: bytes) -> dict[str, Any]:
    return tomllib.loads(file.decode(errors="surrogateescape"))


def digest_of(file: bytes, files: Mapping[str, bytes]) -> str:
    """Comments and the order of lines do not count. The certificates stand for their keys."""
    digests = {name: hashlib.sha256(content).hexdigest() for name, content in files.items()}
    return hashlib.sha256(json.dumps([keys_of(file), digests], sort_keys=True).encode()).hexdigest()


def file_differences(here: bytes, there: bytes) -> list[str]:
    """A line for each key that two cluster files differ in. It shows no password."""
    ours, theirs = _flat(keys_of(here)), _flat(keys_of(there))

    def described(name: str) -> str:
        parameter = BY_ANY_NAME.get(name.lower())
        if name in ("user", "source") or (parameter is not None and parameter.name in UNPRINTED):
            return f"{name} differs"
        mine, applied = (json.dumps(each[name]) if name in each else "not set" for each in (ours, theirs))
        return f"{name}: {mine} here, {applied} on the hosts"

    return [described(name) for name in {**theirs, **ours} if ours.get(name) != theirs.get(name)]


def _flat(keys: Mapping[str, Any]) -> dict[str, Any]:
    others = {name: value for name, value in keys.items() if name != "parameters"}
    return {**others, **keys.get("parameters", {})}


def directory_differences(here: Mapping[str, bytes], there: Mapping[str, bytes]) -> list[str]:
    """Names what differs in two directories, apart from the files that follow from the cluster's file."""
    names: set[str] = set()
    for path in (PurePosixPath(name) for name in {*here, *there} if here.get(name) != there.get(name)):
        if path.name == "wheel":
            names.add("the wheel")
        elif path.suffix in (".crt", ".pem"):
            names.add("certificates")
        elif path.parent.name in ("", "tls"):
            names.add(str(path))
    return [f"the directory differs in {', '.join(sorted(names))}"] if names else []
