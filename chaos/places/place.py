"""What the places have in common, and how a program of ours runs at one."""

import subprocess
import tempfile
from collections.abc import AsyncGenerator, Sequence
from contextlib import asynccontextmanager, suppress
from pathlib import Path
from typing import IO, Final, Protocol

import trio

from chaos.faults.processes import Refused
from client.topology import Address
from deploy.local.spawn import describe_exit

START_S: Final = 60.0  # for a login, or a credential plugin
END_S: Final = 5.0


class Place(Protocol):
    """
    Attributes:
        title: for the plan, such as `from this machine`.
        remedy: what to do if a member is not there.
    """

    @property
    def title(self) -> str: ...
    @property
    def remedy(self) -> str: ...

    async def name_of(self, member: Address) -> str:
        """What the user calls this member. Raises Refused if the place has none at that address."""

    async def python_beside(self, member: Address, words: Sequence[str], /) -> list[str]:
        """The command that runs Python with these words, and may signal the member. Raises as `name_of`."""


def python_words(program: Path, *arguments: str) -> list[str]:
    """Python's arguments for a program that is not installed where it runs."""
    return ["-I", "-S", "-c", program.read_text(), *arguments]


class Remote:
    """A running program that answers with lines `agent WORD...`, and ends with its input."""

    def __init__(self, process: trio.Process, errors: IO[bytes]) -> None:
        assert process.stdin is not None
        assert process.stdout is not None
        self._process, self._errors = process, errors
        self._input, self._output = process.stdin, process.stdout
        self._unread = bytearray()

    async def send(self, data: bytes) -> None:
        with suppress(trio.BrokenResourceError):  # the next read tells why
            await self._input.send_all(data)

    async def answer(self, within_s: float = START_S) -> str:
        """The rest of its next line. A login script may print others. Raises Refused."""
        with trio.move_on_after(within_s):
            while True:
                while b"\n" not in self._unread:
                    await self._receive()
                line, _, self._unread = self._unread.partition(b"\n")
                if line.startswith(b"agent "):
                    return line.removeprefix(b"agent ").decode()
        raise Refused(f"{self._name} does not answer for {within_s:.0f} s")

    async def read(self, size: int) -> bytes:
        """So many bytes. Raises Refused."""
        while len(self._unread) < size:
            await self._receive()
        data = bytes(self._unread[:size])
        del self._unread[:size]
        return data

    @property
    def _name(self) -> str:
        return Path(str(self._process.args[0])).name  # type: ignore[index]

    async def _receive(self) -> None:
        if data := await self._output.receive_some():
            self._unread += data
            return

        status = await self._process.wait()
        self._errors.seek(0)
        lines = self._errors.read().decode(errors="replace").strip().splitlines()
        raise Refused("; ".join(lines[-3:]) or f"{self._name} {describe_exit(status)}")

    async def close(self) -> None:
        with trio.CancelScope(shield=True):
            await self._input.aclose()
            with trio.move_on_after(END_S):
                await self._process.wait()
            self._process.kill()
            await self._process.wait()
            await self._output.aclose()


@asynccontextmanager
async def running(command: Sequence[str]) -> AsyncGenerator[Remote]:
    """Runs the command during the block, and then awaits its end, even if cancelled. Raises Refused."""
    with tempfile.TemporaryFile() as errors:
        try:
            # In a session of its own, it outlasts a Ctrl-C, and can still pass the end of its input on.
            process = await trio.lowlevel.open_process(
                command, stdin=subprocess.PIPE, stdout=subprocess.PIPE, stderr=errors, start_new_session=True
            )
        except OSError as error:
            raise Refused(f"{command[0]}: {error.strerror}") from None

        remote = Remote(process, errors)
        try:
            yield remote
        finally:
            await remote.close()
