"""SAVE, BGSAVE, LASTSAVE and the parts of INFO and CONFIG GET that speak of a drop-in's dump."""

from __future__ import annotations

from collections.abc import Callable, Iterator
from contextlib import suppress
from typing import TYPE_CHECKING, Final, Self

import trio

from client.errors import Failed
from node.commands.arguments import SYNTAX_ERROR
from node.config.siblings import Siblings
from node.context import ProcessContext
from node.engine.proxy.forwarding import Client
from node.engine.proxy.reply_values import with_values
from node.engine.requests.reply import CommandError
from node.persistence.file_keys import watch_file_keys
from node.persistence.manager import FLUSHALL_MS, IN_PROGRESS
from node.persistence.sealed_files import SealedFiles
from router.dump.kept_copies import describe_kept
from router.dump.saver import Saver

if TYPE_CHECKING:
    from router.proxy.request import AskPrimaries, FirstReply, Request

_PATH_NAMES: Final = frozenset({b"dir", b"dbfilename"})


class DumpCommands:
    """
    Args:
        forward: answers a command with the rule `all_primaries` as a proxy without a dump does.
    """

    def __init__(self, saver: Saver, forward: AskPrimaries) -> None:
        self.saver = saver
        self._forward = forward
        self._saves_at_reset = 0

    @classmethod
    def of(
        cls,
        router: ProcessContext,
        forward: AskPrimaries,
        start: Callable[..., None],
    ) -> Self | None:
        """None unless `grapevine up` has started the router for a drop-in. `start`: see Saver."""
        local = Siblings.of(router.config)
        if local is None or not router.config.flag("router-hide-cluster"):
            return None

        saver = Saver(router, local.directory, SealedFiles(watch_file_keys(router.config)), start)
        commands = cls(saver, forward)
        router.meter.on_reset.append(commands._reset_statistics)
        return commands

    def _reset_statistics(self) -> None:
        """The record goes on counting, because the saver compares its number."""
        with suppress(Failed, OSError):  # `warning_fields` has the reason
            record = self.saver.record()
            self._saves_at_reset = 0 if record is None else record.saves

    async def reply(self, request: Request, first: FirstReply | None = None) -> bytes:
        """The encoded reply to any command with the rule `all_primaries`. Raises as `forward`."""
        if first is not None and first.reply.startswith(b"-"):
            return await self._forward(request, first)
        if request.name == "flushall":
            return await self._flush(request, first)
        if request.name == "config|get":
            return self.with_path(await self._forward(request, first))
        if request.name not in ("save", "bgsave", "lastsave"):
            return await self._forward(request, first)

        try:
            if (record := self.saver.record()) is None:
                return await self._forward(request, first)
            if request.name == "lastsave":
                return b":%d\r\n" % record.saved_s
            return await self._save(request, first)
        except (Failed, OSError) as error:
            raise CommandError(f"ERR {error}") from None

    def with_path(self, reply: bytes) -> bytes:
        """An encoded reply to CONFIG GET, with the dump's `dir` and `dbfilename`. Raises CommandError."""
        try:
            return with_values(reply, _PATH_NAMES, self._path_values)
        except (Failed, OSError) as error:
            raise CommandError(f"ERR {error}") from None

    def _path_values(self) -> dict[str, str]:
        if (record := self.saver.record()) is None:
            return {}
        path = record.path(self.saver.directory)
        return {"dir": str(path.parent), "dbfilename": path.name}

    def gather_last_save(self, client: Client, _words: list[bytes]) -> bool:
        """The gatherer for LASTSAVE, which asks nobody."""
        try:
            record = self.saver.record()
        except Failed, OSError:  # `reply` meets it again
            return False
        return record is not None and client.gather((), lambda _: b":%d\r\n" % record.saved_s)

    async def _save(self, request: Request, first: FirstReply | None) -> bytes:
        options = [word.lower() for word in request.words[1:]]
        if options == [b"cancel"]:
            was_running = await self.saver.cancel()
            reply = await self._forward(request, first)
            return b"+Background saving cancelled\r\n" if was_running else reply
        if options not in ([], [b"schedule"]):
            raise CommandError(SYNTAX_ERROR)

        if not self.saver.may_ask_nodes:  # the client's own login may
            reply = await self._forward(request, first)
            if request.name == "bgsave" or reply.startswith(b"-"):
                return reply

        if (save := await self.saver.request()) is None:
            raise CommandError(IN_PROGRESS)
        if request.name == "bgsave":
            await save.begun.wait()
            return b"+Background saving started\r\n"

        await save.ended.wait()
        if save.trouble:
            raise Failed(save.trouble)
        return b"+OK\r\n"

    async def _flush(self, request: Request, first: FirstReply | None) -> bytes:
        """With `save` rules, Redis has emptied its dump when FLUSHALL answers."""
        reply = await self._forward(request, first)
        with trio.move_on_after(FLUSHALL_MS / 1000), suppress(Failed, OSError):  # INFO reports that
            await self.saver.catch_up()
        return reply

    def persistence_fields(self) -> dict[str, object]:
        """The fields of INFO persistence that replace the primaries'."""
        try:
            is_saving = self.saver.is_saving()
            record = self.saver.record()
        except Failed, OSError:  # `warning_fields` has the reason
            return {"rdb_last_bgsave_status": "err"}
        if record is None:
            return {}

        fields: dict[str, object] = {
            "rdb_bgsave_in_progress": int(is_saving),
            "rdb_current_bgsave_time_sec": self.saver.running_s if is_saving else -1,
            "rdb_last_bgsave_time_sec": record.took_s,
            "rdb_last_save_time": record.saved_s,
            "rdb_saves": record.saves - self._saves_at_reset,
        }
        if not (is_saving or self.saver.may_ask_nodes):  # a BGSAVE then begins at the primaries alone
            del fields["rdb_bgsave_in_progress"]
        if record.failures:
            fields |= {"rdb_last_bgsave_status": "err", "rdb_saves_consecutive_failures": record.failures}
        return fields

    def warning_fields(self) -> Iterator[tuple[str, object]]:
        """What `grapevine status` warns of, for the section `cluster` of INFO."""
        try:
            record = self.saver.record()
            directory = self.saver.directory
            kept = describe_kept(directory, () if record is None else record.places(directory))
        except (Failed, OSError) as error:
            yield "grapevine_dump_failure", str(error)
            return

        if kept:
            yield "grapevine_kept_copies", kept
        if record is None:
            return

        yield "grapevine_dump_path", str(record.path(self.saver.directory))
        if record.trouble:
            yield "grapevine_dump_failure", record.trouble
        if record.abandoned_path:
            yield "grapevine_abandoned_dump", record.abandoned_path
