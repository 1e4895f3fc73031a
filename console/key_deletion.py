"""The key browser's action that deletes all keys of a search."""

from __future__ import annotations

from typing import Final

import trio

from client.errors import Failed
from client.inspection.node_view import NodeView, Views
from client.text import many, plain
from console.actions import ActionFailed, ConfirmedAction, primaries, require_all_shards
from console.authentication import Json
from console.data_connection import bytes_argument, database_argument
from console.key_search import glob_argument, literal_of, look_up, names_in
from deploy.local.report import Reporter
from deploy.operations.pattern_deletion import PatternDeletion

COUNT_S: Final = 5.0  # then the question names the keys counted so far


async def plan_deletion(members: Views, arguments: Json) -> ConfirmedAction:
    """The action for `pattern`, `type` and `db`. It counts the keys, unless the user has confirmed already.

    Raises:
        HttpRefusal: bad arguments.
        ActionFailed: no pattern, no matching key, or a node refuses.
    """
    if not arguments.get("pattern"):
        raise ActionFailed("type a pattern first; * matches all keys")
    glob, database = glob_argument(arguments), database_argument(arguments)
    kind, seeds = bytes_argument(arguments, "type", ""), primaries(members)
    if not seeds:
        raise ActionFailed("no primary answers")
    require_all_shards(members)

    # The search lists the key of exactly this name, but as a pattern the name stands for other keys.
    others = [name for name in names_in(str(arguments["pattern"])) if name != literal_of(glob)]
    if listed := await look_up(members, database, others, kind):
        raise ActionFailed(
            f"{listed[0]['key']['text']} is the name of a key, and also a pattern for other keys: open that"
            " key to delete it, or write the pattern in another way"
        )

    if any(isinstance(each, NodeView) and each.cluster for each in members.values()):
        del seeds[1:]  # one leads to the others
    named = f"{plain(glob)}{f' with type {plain(kind)}' if kind else ''} in database {database}"
    reporters: list[Reporter] = []

    def progress(text: str, part: float) -> None:
        for reporter in reporters:
            reporter.progress(f"{named}: {text}", part)

    deletion = PatternDeletion(glob, database, progress, kind)

    async def do(reporter: Reporter) -> str:
        reporters.append(reporter)
        try:
            for seed in seeds:
                await deletion.delete(seed)
        except Failed as error:
            raise ActionFailed(f"{named}: {error} ({deletion.outcome()})") from None
        if deletion.refused:
            raise ActionFailed(f"{named}: {deletion.outcome()}.")
        return f"{named}: {deletion.outcome()}."

    with trio.move_on_after(COUNT_S) as counting:
        if arguments.get("sure") is not True:
            try:
                for seed in seeds:
                    await deletion.count(seed)
            except Failed as error:
                raise ActionFailed(str(error)) from None
            if not deletion.matches:
                raise ActionFailed(f"no key matches {named}")
    amount = "at least " * counting.cancelled_caught + many(deletion.matches, "key")
    samples = ", such as\n\n" + "\n".join(map(plain, deletion.samples)) if deletion.samples else "."
    text = f"All keys that match {named} are deleted permanently: {amount}{samples}"
    return ConfirmedAction(text, do, long=True, typed="delete", audited=deletion.announcement)
