"""The parameters that a CONFIG SET at the proxy changes on the router too.

The proxy sends CONFIG to the primaries. But these parameters decide who may connect, and clients connect to
the router: on the primaries alone they would keep nobody out.
"""

from __future__ import annotations

from collections.abc import Sequence

from node.commands.arguments import shown
from node.config.config import Config, SetError
from node.engine.proxy.forwarding import GUARDS
from node.engine.requests.reply import CommandError


def follow(config: Config, words: Sequence[bytes]) -> None:
    """Sets the guards that a CONFIG command names. The primaries must have accepted the command.

    Raises:
        CommandError: the router cannot use a value.
    """
    if words[1].lower() != b"set":
        return
    pairs = zip(map(shown, words[2::2]), map(shown, words[3::2]), strict=True)
    try:
        config.set_many([(name, value) for name, value in pairs if name.lower() in GUARDS])
    except SetError as error:
        raise CommandError(
            f"ERR CONFIG SET changed the primaries, but failed on the router (possibly related to argument"
            f" '{error.parameter}') - {error.reason}"
        ) from None
