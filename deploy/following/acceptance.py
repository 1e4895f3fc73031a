"""The names of findings for --accept, and which ones the operator has accepted. No I/O."""

from __future__ import annotations

from collections.abc import Collection, Iterable
from dataclasses import replace
from urllib.parse import quote

from client.inspection.finding import Finding


def named(kind: str, subject: str) -> str:
    """The name of a problem with one command or user. It is quoted, to be safe in a shell and a list."""
    return f"{kind}:{quote(subject, safe='', errors='replace')}"


def listed(commands: Iterable[str]) -> str:
    """Names from the command table, as a user types them."""
    return ", ".join(sorted(commands)).upper().replace("|", " ")


def labelled(finding: Finding) -> str:
    """The line for a report, with the name for --accept if the finding blocks."""
    return f"problem [{finding.name}]: {finding}" if finding.blocks else f"warning: {finding}"


def unaccepted(findings: Iterable[Finding], accepted: Collection[str]) -> list[Finding]:
    """The problems that still block."""
    return [each for each in findings if each.blocks and each.name not in accepted]


def accepting(findings: Iterable[Finding], accepted: Collection[str]) -> list[Finding]:
    """The same findings, with the accepted problems turned into warnings."""
    return [
        replace(each, text=f"{each.text} (accepted)", blocks=False)
        if each.blocks and each.name in accepted
        else each
        for each in findings
    ]


def refusal(problems: Collection[Finding]) -> str:
    """The problems in one line, with the way to accept them."""
    names = ",".join(dict.fromkeys(each.name for each in problems))
    return f"{'; '.join(each.text for each in problems)}. To go on regardless: --accept {names}"
