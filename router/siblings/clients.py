"""The subcommands of CLIENT that concern other connections. At a shared port, all its routers run them."""

from __future__ import annotations

from dataclasses import replace
from functools import partial
from typing import TYPE_CHECKING, Final

from client.resp import Reply as Parsed
from node.commands import client, find_command
from node.commands.arguments import SYNTAX_ERROR, integer
from node.commands.client_filters import split_options
from node.engine.requests.replies import encode_text
from node.engine.requests.reply import OK, POLL_NAME, CommandError, Reply
from node.engine.requests.steps import Steps
from node.monitoring.slices import run_in_slices
from router.siblings.links import Silent, raise_if_silent

if TYPE_CHECKING:
    from node.command_table import CommandSpec
    from node.engine.requests.session import Session
    from router.siblings.links import Answer, SiblingLinks

VERB: Final = b"CLIENT"  # the request is the client's own command
NO_SUCH_CLIENT: Final = b"ERR No such client"  # Redis's words, which have no code


async def tell_siblings(links: SiblingLinks | None, words: list[bytes]) -> list[Parsed | Silent]:
    """Runs a subcommand of CLIENT at all siblings, if there are any."""
    return [] if links is None else await links.ask_each(links.ports, VERB, *words[1:])


class SiblingClients:
    """The asking and the answering side."""

    def __init__(self, links: SiblingLinks) -> None:
        self._links = links
        self._ways: dict[str, Answer] = {
            "client|list": self._list,
            "client|kill": partial(links.in_task, self._kill),
            "client|unblock": partial(links.in_task, self._unblock),
            "client|pause": partial(links.in_task, self._run_everywhere),
            "client|unpause": partial(links.in_task, self._run_everywhere),
        }
        links.answers[VERB] = self._on_request

    def extend(self, spec: CommandSpec) -> CommandSpec:
        """The router's row for a command."""
        if spec.name == "client":
            return replace(spec, subcommands=tuple(map(self.extend, spec.subcommands)))
        alone = spec.handler
        together = self._ways.get(spec.name)
        if alone is None or together is None:
            return spec

        def answer(session: Session, args: list[bytes]) -> Reply:
            # `top` and the console ask each member.
            is_alone = self._links.is_at_own_port(session) or session.name == POLL_NAME
            if is_alone or not self._links.ports:
                return alone(session, args)
            if not session.may_block:
                raise CommandError("ERR several routers share this port: send the command outside MULTI")
            return together(session, args)

        return replace(spec, handler=answer)

    def _on_request(self, session: Session, words: list[bytes]) -> Reply:
        try:
            reply = self._run_here(session, [VERB, *words])
        except CommandError as error:
            if error.failure.text != NO_SUCH_CLIENT:
                raise
            return 0
        return self._links.in_task(self._unpause, session) if words[0].lower() == b"unpause" else reply

    async def _unpause(self, _session: Session) -> Reply:
        await self._links.on_unpause()
        return OK

    def _run_here(self, session: Session, words: list[bytes]) -> Reply:
        spec = find_command(words)
        if spec is None or spec.handler is None:
            raise CommandError(SYNTAX_ERROR)
        if spec.name not in self._ways or not spec.accepts(len(words)):
            raise CommandError(SYNTAX_ERROR)
        return spec.handler(session, words)

    async def _ask_owners(self, words: list[bytes], ids: list[int]) -> list[Parsed | Silent]:
        """Asks the siblings that would have these clients; without ids, all."""
        if not ids:
            return await tell_siblings(self._links, words)
        ports = sorted({port for each in ids if (port := self._links.owner_of(each))})
        return await self._links.ask_each(ports, VERB, *words[1:])

    def _list(self, session: Session, words: list[bytes]) -> Reply:
        if len(words) == 3 and words[2].lower() == b"closed":
            return self._run_here(session, words)
        steps = client.listing_steps(session, words)
        # The first step runs at once, so that the caller is not listed as blocked.
        return self._links.in_task(self._join_lists, session, words, steps, _next_step(steps))

    async def _join_lists(
        self, session: Session, words: list[bytes], steps: Steps[list[bytes]], own: list[bytes] | None
    ) -> Reply:
        own = own or await run_in_slices(steps)
        ids = _ids_in(words)
        outcomes = await self._ask_owners(words, ids)
        raise_if_silent(outcomes)

        pieces = [*own, *(each for each in outcomes if isinstance(each, bytes))]
        if ids:  # the reply has their order
            lines = {line.partition(b" ")[0]: line for line in b"".join(pieces).splitlines(keepends=True)}
            pieces = [lines.get(b"id=%d" % each, b"") for each in ids]
        return await run_in_slices(encode_text(pieces, session.resp))

    async def _kill(self, session: Session, words: list[bytes]) -> Reply:
        """This router comes last, because the caller may be among the victims."""
        is_by_address = len(words) == 3
        outcomes = await self._ask_owners(words, [] if is_by_address else _ids_in(words))
        if is_by_address and b"OK" in outcomes:
            return OK
        try:
            own = self._run_here(session, words)
        except CommandError as error:
            if error.failure.text == NO_SUCH_CLIENT:
                raise_if_silent(outcomes)
            raise
        if is_by_address:
            return own
        raise_if_silent(outcomes)
        return sum(each for each in (own, *outcomes) if isinstance(each, int))

    async def _unblock(self, session: Session, words: list[bytes]) -> Reply:
        own = self._run_here(session, words)
        outcomes = await self._ask_owners(words, [integer(words[2])])
        raise_if_silent(outcomes)
        return 1 if 1 in outcomes else own

    async def _run_everywhere(self, session: Session, words: list[bytes]) -> Reply:
        own = self._run_here(session, words)
        raise_if_silent(await tell_siblings(self._links, words))
        return own


def _next_step(steps: Steps[list[bytes]]) -> list[bytes] | None:
    """The listing, if this step has completed it."""
    try:
        next(steps)
    except StopIteration as end:
        return list(end.value)
    return None


def _ids_in(words: list[bytes]) -> list[int]:
    """The values of the filter ID. Raises CommandError for a syntax error."""
    values = dict(split_options(words[2:], SYNTAX_ERROR)).get("id", ())
    return [int(each) for each in values if each.isdigit() and len(each) < 20]
