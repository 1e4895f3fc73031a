"""The findings of a check, and which problems the operator has accepted. No I/O."""

from __future__ import annotations

from collections.abc import Collection, Iterable
from typing import NamedTuple
from urllib.parse import quote


class Finding(NamedTuple):
    """A problem or a warning.

    Attributes:
        name: the name for --accept, such as `memory` or `user:app`. See `named`.
        blocks: the move would fail or break the application. Otherwise it is a warning.
        only_switch: it blocks only the switch, not the start of the copy.
    """

    name: str
    text: str
    blocks: bool = True
    only_switch: bool = False

    def __str__(self) -> str:
        return f"problem [{self.name}]: {self.text}" if self.blocks else f"warning: {self.text}"


def named(kind: str, subject: str) -> str:
    """The name of a problem with one command or user. It is quoted, to be safe in a shell and a list."""
    return f"{kind}:{quote(subject, safe='', errors='replace')}"


def listed(commands: Iterable[str]) -> str:
    """Names from the command table, as a user types them."""
    return ", ".join(sorted(commands)).upper().replace("|", " ")


def unaccepted(findings: Iterable[Finding], accepted: Collection[str]) -> list[Finding]:
    """The problems that still block."""
    return [each for each in findings if each.blocks and each.name not in accepted]


def accepting(findings: Iterable[Finding], accepted: Collection[str]) -> list[Finding]:
    """The same findings, with the accepted problems turned into warnings."""
    return [
        each._replace(text=f"{each.text} (accepted)", blocks=False)
        if each.blocks and each.name in accepted
        else each
        for each in findings
    ]


def refusal(problems: Collection[Finding]) -> str:
    """The problems in one line, with the way to accept them."""
    names = ",".join(dict.fromkeys(each.name for each in problems))
    return f"{'; '.join(each.text for each in problems)}. To go on regardless: --accept {names}"
