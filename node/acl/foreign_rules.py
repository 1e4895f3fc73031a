"""Translates the ACL rules of another server's user into ours. No I/O.

A translation never allows more than the original. A rule that forbids a command we lack is dropped.
"""

from __future__ import annotations

import re
from typing import Final, NamedTuple

from node.acl.rules import Account, CommandCatalogue, RuleError, joined_selectors
from node.config.config_file import split_rules

_WITHOUT_CHANNEL_RULES: Final = re.compile(r"[0-5]\.|6\.0\.")


class Translation(NamedTuple):
    """Attributes:
    rules: for ACL SETUSER; empty if the user cannot be copied.
    problem: how the copy differs, as the end of a sentence about the user; '' if it does not.
    """

    rules: tuple[str, ...]
    problem: str = ""


def parse_acl_list(lines: list[bytes]) -> dict[str, str]:
    """The rules in a reply to ACL LIST, by user name."""
    rows = [line.decode("utf-8", "replace").split(" ", 2) for line in lines]
    return {row[1]: row[2] for row in rows if len(row) == 3}


def translate(rules: str, catalogue: CommandCatalogue, redis_version: str) -> Translation:
    """Translates one user.

    Args:
        rules: as ACL LIST shows them.
        redis_version: of the other server. Before 6.2, every user may use all channels.
    """
    if "\ufffd" in rules:
        return Translation((), "cannot be copied: its rules are not UTF-8")
    lacking: list[str] = []

    def kept(words: list[str]) -> list[str]:
        found = []
        for word in words:
            if word.startswith("(") and word.endswith(")"):
                found.append(f"({' '.join(kept(split_rules(word[1:-1])))})")
            elif word.startswith(("+", "-")) and not _is_known(word, catalogue):
                lacking.extend([word] * word.startswith("+"))
            elif word != "alldbs":  # the default
                found.append(word)
        return found

    try:
        # Without `reset`, a password or a permission that the source has revoked would stay.
        words = ["reset", *kept(joined_selectors(split_rules(rules)))]
        if _WITHOUT_CHANNEL_RULES.match(redis_version):
            words.append("allchannels")
        Account("").changed(words, catalogue)
    except RuleError as reason:
        return Translation((), f"cannot be copied: {reason}")
    problem = f"is copied without {' '.join(lacking)}, which Grapevine lacks" if lacking else ""
    return Translation(tuple(words), problem)


def _is_known(rule: str, catalogue: CommandCatalogue) -> bool:
    """Whether we have the command or the category that a rule names."""
    name = rule[1:]
    try:
        if name.startswith("@"):
            return name == "@all" or catalogue.category(name[1:]) is not None
        if catalogue.named(name.partition("|")[0]).subcommands:
            catalogue.named(name)
    except RuleError:
        return False
    return True
