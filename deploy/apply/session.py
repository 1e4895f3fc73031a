"""An ssh connection that lasts for a whole run. It holds the run's lock, and carries the cluster's state.

The state is written only through the connection that has the lock, so a run that has lost it writes nothing.
"""

from __future__ import annotations

import base64
import subprocess
import tempfile
import threading
from contextlib import suppress
from pathlib import Path
from typing import Final

from client.errors import Failed
from deploy.apply.ssh import SSH_FAILED, Ssh, Unreachable
from deploy.local.spawn import describe_exit

STATE_FILE: Final = "/var/lib/grapevine-apply/state.json"
RESERVED_FILE: Final = "/var/lib/grapevine-apply/reserved"  # a generation's number
BEAT_S: Final = 5
CLOSE_S: Final = 5
_SCRIPT: Final = Path(__file__).with_suffix(".sh")


class Session:
    """The constructor and the methods block. They raise Failed, whose text does not name the host."""

    def __init__(self, ssh: Ssh, host: str) -> None:
        self._login = ssh.login(host)
        self._errors = tempfile.TemporaryFile()  # noqa: SIM115 - close() ends it
        try:
            # In a session of its own, it outlasts a Ctrl-C, after which the present step still ends.
            self._process = subprocess.Popen(
                ssh.command(host, "bash", "-c", _SCRIPT.read_text()),
                stdin=subprocess.PIPE, stdout=subprocess.PIPE, stderr=self._errors, start_new_session=True,
            )  # fmt: skip
        except FileNotFoundError as error:
            self._errors.close()
            raise Failed(f"{error.filename}: {error.strerror}") from None

        self._sending = threading.Lock()
        self._closed = threading.Event()
        try:
            self._answer()
        except Failed:
            self.close()
            raise
        threading.Thread(target=self._beat, daemon=True).start()

    @property
    def is_open(self) -> bool:
        return self._process.poll() is None

    def lock(self, owner: str) -> str:
        """Returns '' once it has the lock, or else who has it."""
        is_locked, holder = self._ask(f"lock {owner}")
        return "" if is_locked else holder.decode(errors="replace").strip() or "somebody"

    def read(self, path: str) -> bytes | None:
        """None if the host has no such file."""
        exists, content = self._ask(f"read {path}")
        return content if exists else None

    def store(self, path: str, content: bytes) -> None:
        """`path`: STATE_FILE or RESERVED_FILE."""
        self._ask(f"store {len(content)} {path}", content)

    def erase(self) -> None:
        self._ask("erase")

    def mark_stop(self) -> None:
        """Until the session ends, the host's members know that the whole cluster stops."""
        self._ask("mark-stop")

    def close(self) -> None:
        process = self._process
        assert process.stdin is not None
        assert process.stdout is not None

        self._closed.set()
        with self._sending, suppress(BrokenPipeError):  # ssh has ended already
            process.stdin.close()
        try:
            process.wait(CLOSE_S)
        except subprocess.TimeoutExpired:  # the host is gone
            process.kill()
            process.wait()
        process.stdout.close()
        self._errors.close()

    def _ask(self, request: str, content: bytes = b"") -> tuple[bool, bytes]:
        self._send(f"{request}\n".encode() + content)
        return self._answer()

    def _send(self, data: bytes) -> None:
        assert self._process.stdin is not None
        with self._sending, suppress(BrokenPipeError):  # `_answer` tells why
            if not self._closed.is_set():
                self._process.stdin.write(data)
                self._process.stdin.flush()

    def _answer(self) -> tuple[bool, bytes]:
        assert self._process.stdout is not None
        for line in self._process.stdout:
            if line.startswith(b"session ") and line.endswith(b"\n"):
                _, word, content = line.split(b" ", 2)
                return word == b"yes", base64.b64decode(content)

        status = self._process.wait()
        self._errors.seek(0)
        errors = self._errors.read().decode(errors="replace").strip()
        if status == SSH_FAILED:
            raise Unreachable(self._login, errors)
        raise Failed(errors or f"ssh {describe_exit(status)}")

    def _beat(self) -> None:
        while not self._closed.wait(BEAT_S):
            self._send(b"\n")
