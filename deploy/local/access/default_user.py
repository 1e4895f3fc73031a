"""Compares the password that `grapevine up` gives the processes with the cluster's user `default`.

Once ACL SETUSER has changed that user, the cluster stores it, and `requirepass` has no effect.
"""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import dataclass
from pathlib import Path
from typing import Final

import trio

from client.call import call, call_ok
from client.connection import NoAnswer
from client.errors import Failed
from client.login import Login, acting_as
from client.resp import ErrorReply, as_bytes
from client.topology import Address
from deploy.local.access.password import password_file, read_password
from node.acl.rules import password_digest

VOTE_MS: Final = 15_000
POLL_S: Final = 0.05


@dataclass(frozen=True, slots=True)
class WantedPassword:
    """The password that this start's options ask for.

    Attributes:
        is_new: no earlier start has had it. Otherwise the cluster may have revoked it, and it stays revoked.
        replaces: the user's other passwords end.
    """

    text: str
    is_new: bool = False
    replaces: bool = False


class Unconfirmed(Failed):
    """The cluster may have taken the password."""


async def require_password(members: Sequence[Address], wanted: WantedPassword) -> None:
    """Gives `default` the password if that user needs none, or if it is new.

    Raises:
        Failed: the user lacks it, and is unchanged. With an Unconfirmed, that is unknown.
    """
    digest = _digest(wanted.text)
    try:
        present = await _passwords(members[0])
    except Failed:  # our user may not ask, and the cluster is not open: the configuration decides
        return
    is_in_force = present == [digest] if wanted.replaces else digest in (present or ())
    may_be_revoked = present is not None and not wanted.is_new
    if is_in_force or may_be_revoked:
        return

    rules = [*["resetpass"] * wanted.replaces, f"#{digest.decode()}"]
    try:
        reply = await call(members[0], "ACL", "SETUSER", "default", *rules, timeout_ms=VOTE_MS)
        if isinstance(reply, ErrorReply):
            is_denied = reply.code == "NOPERM"
            advice = ". Send ACL SETUSER default '>PASSWORD' as a user who may" if is_denied else ""
            kind = Failed if reply.text.startswith(("NOPERM", "ERR")) else Unconfirmed
            raise kind(f"the user default has not got its password: {reply.text}{advice}")
    except NoAnswer as error:
        raise Unconfirmed(f"cannot give the user default its password: {error}") from None

    # The members learn of the vote one by one.
    try:
        with trio.fail_after(VOTE_MS / 1000):
            for address in members:
                while digest not in (await _passwords(address) or ()):  # noqa: ASYNC110  another process
                    await trio.sleep(POLL_S)
    except (Failed, trio.TooSlowError) as error:
        raise Unconfirmed(
            f"not all members confirm the password of default: {error or 'no answer'}"
        ) from None


async def has_other_password(member: Address, password: str) -> bool:
    """Whether `default` needs a password, and does not take this one. Raises Failed."""
    present = await _passwords(member)
    return present is not None and _digest(password) not in present


async def takes_password(member: Address, password: str) -> bool:
    """Whether this is one of the passwords of `default`. Raises Failed."""
    return _digest(password) in (await _passwords(member) or ())


async def password_hint(member: Address, directory: Path) -> list[str]:
    """A line for the user if the directory has a password that is not the cluster's."""
    try:
        own = read_password(directory)
        present = await _passwords(member) if own else None
    except Failed, OSError:
        return []

    if not own or _digest(own) in (present or ()):
        return []
    if present is None:
        return ["password none: the cluster's user default has nopass. Start with --auth to require one"]
    return [f"password the user default has another one than {password_file(directory)}: update that file"]


async def _passwords(address: Address) -> list[bytes] | None:
    """The digests of the passwords of `default`; None if it needs none. Raises Failed."""
    try:
        reply = await call_ok(address, "ACL", "GETUSER", "default")
    except Failed:
        if await _is_open(address):
            return None
        raise
    match reply:
        case [b"flags", list(flags), b"passwords", list(digests), *_]:
            return None if b"nopass" in flags else [each for each in digests if isinstance(each, bytes)]
    raise Failed(f"{address} does not show the user default")


async def _is_open(address: Address) -> bool:
    """Whether a client without a password gets in. Raises Failed."""
    try:
        with acting_as(Login()):
            reply = await call(address, "PING")
    except NoAnswer as error:
        raise Failed(str(error)) from None
    return not isinstance(reply, ErrorReply) or reply.code in ("NOPERM", "MISCONF")


def _digest(password: str) -> bytes:
    return password_digest(as_bytes(password)).encode()
