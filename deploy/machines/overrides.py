"""Asks the running cluster of a `grapevine setup` directory which parameters its settings override."""

from __future__ import annotations

from collections.abc import Sequence
from pathlib import Path
from typing import Final

import trio

from client.errors import Failed
from client.login import MEMBER_PASSWORD_FILE, MEMBER_USER, Login, acting_as
from client.tls import trusting, using_tls
from client.topology import Address
from deploy.advice.parameter_checks import overridden
from deploy.local.access.password import read_password
from deploy.local.access.tls_files import ca_file
from deploy.machines.layout import CONTAINERS, Member, seeds_of
from deploy.spec.settings import SharedSettings
from node.config.cluster_parameters import why_not_shared
from node.config.config import Config
from node.config.redis_conf import BY_ANY_NAME

ASK_S: Final = 3.0  # the host may have no route to the containers


def override_notes(directory: Path, members: Sequence[Member], shared: Config) -> list[str]:
    """A warning for each of the user's parameters that has no effect, or a note that no member has told."""
    names = sorted(name for name in shared.given if not why_not_shared(BY_ANY_NAME[name]))
    if not names:
        return []
    files = directory / CONTAINERS
    own = "" if shared.text("masteruser") else read_password(directory, MEMBER_PASSWORD_FILE)
    login = Login(MEMBER_USER, own) if own else Login(shared.text("masteruser"), read_password(directory))
    try:
        # The certificate is for `tls-auth-clients yes`.
        tls = trusting(str(ca_file(directory)), cert_file=f"{files}/node.crt", key_file=f"{files}/node.key")
        with acting_as(login), using_tls(tls):
            found = trio.run(_ask, seeds_of(members), [f"{name}={shared.show(name)}" for name in names])
    except (Failed, ValueError) as error:
        return [
            f"cannot ask the cluster ({error}). If it runs, the settings that grapevine config get lists"
            " override these files"
        ]
    return [f"warning: {each}" for each in found]


async def _ask(addresses: Sequence[Address], parameters: Sequence[str]) -> list[str]:
    """Joins the answers, because a member that is new or removed has no settings. Raises Failed."""
    answers: list[list[str]] = []
    errors: list[str] = []

    async def ask(address: Address) -> None:
        try:
            answers.append(await overridden(address, SharedSettings(parameters)))
        except Failed as error:
            errors.append(str(error))

    with trio.move_on_after(ASK_S):
        async with trio.open_nursery() as nursery:
            for address in addresses:
                nursery.start_soon(ask, address)
    if not answers:
        raise Failed(errors[0] if errors else f"no answer within {ASK_S:.0f} s")
    return sorted({sentence for each in answers for sentence in each})
