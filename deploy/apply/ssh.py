"""Runs this package's scripts on a host, as root, over the user's own `ssh`.

Each call brings its files along, and leaves none behind. A lock on the host keeps it from meeting the script
of an earlier run, which goes on when its `grapevine apply` is killed.
"""

from __future__ import annotations

import io
import re
import shlex
import tarfile
from collections.abc import Collection, Mapping
from dataclasses import dataclass
from pathlib import Path
from typing import Final

import trio

from client.errors import Failed
from deploy.apply.host_files import TEMPLATES, files_without_secrets
from deploy.local.spawn import describe_exit

# Without BatchMode, the questions of several hosts would meet in one terminal.
OPTIONS: Final = ("BatchMode=yes", "ConnectTimeout=10", "ServerAliveInterval=5", "ServerAliveCountMax=6")
SSH_FAILED: Final = 255
SSH_AT_ONCE: Final = 8  # an sshd that is a jump host drops connections above 10
_IS_OFF: Final = re.compile("timed out|No route to host|Host is down|Network is unreachable")
# With ProxyJump, ssh ends with one of these, and has given the reason before.
_AFTER_JUMP: Final = re.compile("stdio forwarding failed|kex_exchange_identification|closed by UNKNOWN")
_OF_JUMP_HOST: Final = re.compile(r"channel \d+: open failed")  # its report on the host behind it
_REMOTE: Final = (
    'place=$(mktemp -d) && trap \'rm -rf "$place"\' EXIT && cd "$place" && tar -xm --no-same-owner &&'
    ' flock /run/grapevine-apply.lock "$@"'
)
_AS_ROOT: Final = 'if [ "$(id -u)" = 0 ]; then exec "$@"; else exec sudo -n "$@"; fi'


class Unreachable(Failed):
    """`ssh` has not logged in. `is_off`: the host has not even answered."""

    def __init__(self, login: str, errors: str) -> None:
        *earlier, last = errors.strip().splitlines() or [""]
        reason = last
        while earlier and _AFTER_JUMP.search(reason):
            reason = earlier.pop()

        # If the jump host is off itself, nothing is known of the host behind it.
        is_about_host = reason == last or _OF_JUMP_HOST.match(reason) is not None
        self.is_off = is_about_host and _IS_OFF.search(reason) is not None
        reason = reason.removeprefix("ssh: ").rstrip(".")
        remedy = "Start it" if self.is_off else f"Make `ssh {login}` work without a question"
        super().__init__(f"ssh cannot log in ({reason}). {remedy}")


@dataclass(frozen=True, slots=True)
class Ssh:
    """`user`: '' leaves it to the configuration of ssh. `variables`: the environment of the scripts."""

    user: str
    variables: Mapping[str, str]

    def login(self, host: str) -> str:
        return f"{self.user}@{host}" if self.user else host

    def command(self, host: str, *words: str) -> list[str]:
        """The command that runs these words as root."""
        remote = shlex.join(["sh", "-c", _AS_ROOT, "-", *words])
        return ["ssh", "-T", *(f"-o{each}" for each in OPTIONS), "--", self.login(host), remote]

    async def run(
        self, folder: Path, script: str, *words: str, files: Mapping[str, bytes] | None = None
    ) -> list[str]:
        """Returns the lines of the script's output.

        Args:
            folder: has the host's name and its files. The script gets none of their secrets.
            files: what it gets besides, by name.
        Raises:
            Unreachable, Failed: the text does not name the host.
        """
        variables = [f"{name}={value}" for name, value in self.variables.items() if value]
        command = self.command(folder.name, "sh", "-c", _REMOTE, "-", "env", *variables, "sh", script, *words)
        packed = _packed({**files_without_secrets(folder), **(files or {})})

        try:
            # In a session of its own, Ctrl-C does not end it in the middle of a step.
            done = await trio.run_process(
                command, stdin=packed, capture_stdout=True, capture_stderr=True, check=False,
                start_new_session=True,
            )  # fmt: skip
        except FileNotFoundError as error:
            raise Failed(f"{error.filename}: {error.strerror}") from None

        errors = done.stderr.decode(errors="replace").strip()
        if done.returncode == SSH_FAILED:
            raise Unreachable(self.login(folder.name), errors)
        if done.returncode:
            raise Failed(errors or f"{script} {describe_exit(done.returncode)}")
        return done.stdout.decode(errors="replace").splitlines()


def lines_after(word: str, lines: Collection[str]) -> list[str]:
    """The rest of the lines that begin with this word. A login script may print others."""
    return list(dict.fromkeys(line.removeprefix(f"{word} ") for line in lines if line.startswith(f"{word} ")))


def _packed(files: Mapping[str, bytes]) -> bytes:
    programs = (*Path(__file__).parent.glob("*.sh"), *TEMPLATES.values())
    packed = io.BytesIO()
    with tarfile.open(fileobj=packed, mode="w") as archive:
        for name, content in {**{each.name: each.read_bytes() for each in programs}, **files}.items():
            entry = tarfile.TarInfo(name)
            entry.size = len(content)
            archive.addfile(entry, io.BytesIO(content))
    return packed.getvalue()
