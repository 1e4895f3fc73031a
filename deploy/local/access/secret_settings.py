"""Keeps the values of secret parameters off the command lines of the processes that we start."""

from __future__ import annotations

import glob
from collections.abc import Sequence
from pathlib import Path
from typing import Final

from deploy.typed_secrets import is_secret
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
        if kept[-1:] != ["--set"] or not is_secret(name):
            kept.append(word)
            continue

        kept.pop()
        if name.strip().lower() == "user":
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
