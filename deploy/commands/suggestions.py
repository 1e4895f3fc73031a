"""Makes the commands that a message suggests mean the same cluster as the command that prints it.

A message only writes `grapevine scale --shards N`. One that means another cluster names it with an option.
"""

import argparse
import re
import shlex
from contextlib import suppress
from pathlib import Path
from typing import Final

from deploy.access_options import PORT
from deploy.commands.common_options import DIRECTORY
from deploy.commands.table import COMMANDS, TALKING

_NAMES: Final = "|".join(name + " [a-z]+" * bool(COMMANDS[name].changing_actions) for name in sorted(TALKING))
# Only the start of a command is certain in a sentence, so the options go directly after its name.
_COMMAND: Final = rf"(?<![\w/-])grapevine (?:{_NAMES})(?![\w-])"
# Elsewhere, `grapevine up` is the name of the launcher, or starts a new cluster.
_UP_AGAIN: Final = r"grapevine down\b.*? and (?:grapevine )?up\b"
_CLAUSE_END: Final = r"[,;.] |\n| grapevine "
_NEEDS_NO_TARGET: Final = r" (?:--dir|--file|--host|--port|--url|-p|-u|--help)\b"


def with_target(options: argparse.Namespace, text: str) -> str:
    """`text`, with the user's way to the cluster in each command that names none. It adds no password."""
    if "grapevine " not in text:
        return text

    directory = _named_directory(options)
    words = ["--dir", str(directory)] if directory else []
    talks = options.command in TALKING
    address, access = (_address_words(options), _access_words(options)) if talks else ([], [])
    if options.cluster_file is not None:
        words = ["--file", str(options.cluster_file)]
        address = [] if options.is_address_from_file else address
        access = _pairs(user=options.user) if talks else []

    with suppress(FileNotFoundError):  # the working directory was deleted, so no message has this path
        path = str((directory or DIRECTORY).absolute())
        text = text.replace(f"--dir {path}", f"--dir {shlex.quote(path)}")

    text = _insert(_COMMAND, [*words, *address, *access], text)
    return _insert(_UP_AGAIN, words or ["--dir", "DIR"] * bool(address), text)


def _insert(command: str, words: list[str], text: str) -> str:
    def completed(found: re.Match[str]) -> str:
        rest = re.split(_CLAUSE_END, text[found.end() :], maxsplit=1)[0]
        return found[0] if re.search(_NEEDS_NO_TARGET, rest) else f"{found[0]} {shlex.join(words)}"

    return re.sub(command, completed, text) if words else text


def _named_directory(options: argparse.Namespace) -> Path | None:
    is_started_elsewhere = options.command == "up" and options.directory != DIRECTORY
    named: Path | None = options.directory if is_started_elsewhere else options.cluster_directory
    return named


def _address_words(options: argparse.Namespace) -> list[str]:
    """Never --url: it may hold a password, and with it `restart` and `scale` bypass a local launcher."""
    if options.skips_cluster_here:
        return ["--port", str(PORT)]

    given = options.url or options
    return _pairs(host=given.host, port=given.port)


def _access_words(options: argparse.Namespace) -> list[str]:
    url = options.url
    # A URL without a colon, as in redis://secret@host, has a password where we expect the user.
    user = options.user or (url.user if url and url.password else "")
    tls = ["--tls"] if options.tls or (url and url.tls) else []
    return [*tls, *_pairs(user=user, cacert=options.cacert, cert=options.cert, key=options.key)]


def _pairs(**values: object) -> list[str]:
    return [word for name, value in values.items() if value for word in (f"--{name}", str(value))]
