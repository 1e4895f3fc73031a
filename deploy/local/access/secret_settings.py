"""Keeps the values of secret parameters off command lines, which every user of the machine can read."""

from __future__ import annotations

import glob
import os
import re
from collections.abc import Sequence
from pathlib import Path
from typing import Final

from deploy.local.processes import overwrite_own_arguments
from node.config.config_file import replace_file
from node.config.config_text import parameter_line, user_line
from node.config.redis_conf import BY_ANY_NAME

SECRETS_FILE: Final = "secrets.conf"


def move_secrets_to_file(words: Sequence[str], directory: Path) -> list[str]:
    """A process's arguments, with each secret `--set` moved to a file that only its owner can read.

    Args:
        directory: the process's directory, which gets the file.

    Raises:
        OSError: the file could not be written.
    """
    kept: list[str] = []
    lines: list[str] = []
    for word in words:
        name, _, value = word.partition("=")
        if kept[-1:] != ["--set"] or not _is_secret(name):
            kept.append(word)
            continue

        kept.pop()
        if name == "user":
            lines.append(user_line(value))
            continue
        parameter = BY_ANY_NAME[name.strip().lower()]
        if parameter.kind.adds_up:  # in a file it would add to the earlier value, which --set replaces
            lines.append(parameter_line(parameter.name, ""))
        lines.append(parameter_line(parameter.name, value))

    file = directory.absolute() / SECRETS_FILE
    data = "".join(f"{line}\n" for line in lines).encode()
    if not lines:
        file.unlink(missing_ok=True)
        return kept
    if not file.exists() or file.read_bytes() != data:  # a restart must work on a full disk
        directory.mkdir(parents=True, exist_ok=True)
        replace_file(file, data)
    return [*kept, "--include", glob.escape(str(file))]


def hide_typed_secrets() -> None:
    """Replaces the secret values on this process's own command line with asterisks. Forks inherit that."""

    def hidden(word: bytes) -> bytes:
        setting = re.fullmatch(rb"((?:--[a-z]+=)?([^=]+)=)(.*)", word, re.DOTALL)
        if setting is None or not _is_secret(os.fsdecode(setting[2])):
            return word
        return setting[1].ljust(len(word), b"*")

    overwrite_own_arguments(hidden)


def _is_secret(name: str) -> bool:
    parameter = BY_ANY_NAME.get(name.strip().lower())
    return name == "user" or (parameter is not None and parameter.secret)
