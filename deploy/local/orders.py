"""How a command gives an order to the launcher of a local cluster. owner_requests.py carries it out."""

from __future__ import annotations

from contextlib import closing
from pathlib import Path
from typing import Final

from client.errors import Failed
from client.login import Login
from node.lifecycle.launcher_link import LauncherLink

UNKNOWN_ORDER: Final = "ERR the launcher is older than the router: stop and start grapevine up"


async def order(directory: Path, *words: str) -> bool:
    """False if the launcher is too old for this order. Raises Failed if it refuses, or does not answer."""
    try:
        with closing(LauncherLink.connect(directory)) as link:
            refusal = await link.ask(Login(), *words)
    except OSError as error:
        raise Failed(
            f"no launcher of {directory} answers ({error}): run this on its machine, as the user of"
            " grapevine up"
        ) from None

    if refusal and refusal != [UNKNOWN_ORDER]:
        raise Failed(refusal[0])
    return not refusal
