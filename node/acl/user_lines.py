"""Reads the lines `user NAME RULES...` of a configuration or an aclfile."""

from __future__ import annotations

import re
from collections.abc import Iterable, Sequence
from pathlib import Path
from typing import TYPE_CHECKING, Final

from client.login import MEMBER_USER
from client.resp import as_bytes
from node.acl.rules import Account, CommandCatalogue, RuleError, joined_selectors, password_digest
from node.config.config_file import ConfigFile, UnreadableFile, split_rules, without_blanks

if TYPE_CHECKING:
    from node.config.config import Config

# Redis's files may have rules for commands that we lack. Other unknown names may be typos, and are refused.
RULE_FOR_ABSENT: Final = re.compile(
    r"(?:(?<= )|(?<= \())[+-](?:@array|trimslots|module\|(?:load|loadex|unload)|ar(?:count|del|delrange|get"
    r"|getrange|grep|info|insert|lastitems|len|mget|mset|next|op|ring|scan|seek|set))(?=[ )]|$)"
)
# Only a cluster's nodes have these commands, but routers and memcached nodes may get the same rules.
OF_SHARDS: Final = ("relay", "invalidated", "ft._shard")


def read_aclfile(file: Path) -> Sequence[str]:
    """Its lines. Raises RuleError."""
    try:
        lines = ConfigFile.read(file).lines
    except UnreadableFile as reason:
        raise RuleError(f"Error loading ACLs, opening file {reason}") from None

    # Redis splits these lines only at spaces, so a password may have a tab inside.
    return [" ".join(without_blanks(word.strip("\t\r")) for word in line.split(" ")) for line in lines]


def read_users(
    lines: Sequence[str], where: str, config: Config, catalogue: CommandCatalogue, *, is_typed: bool = False
) -> dict[str, Account]:
    """The users by name. `default` has `nopass` if it leaves its password to `requirepass`.

    Args:
        where: names the lines in errors.
        is_typed: `requirepass` is from the command line, and overrides a line that may only repeat an
            earlier start's.
    Raises:
        RuleError: the text lists all errors.
    """
    all_channels = config.text("acl-pubsub-default") == "allchannels"
    found: dict[str, Account] = {}
    problems: list[str] = []
    for number, line in enumerate(lines, start=1):
        words = split_rules(RULE_FOR_ABSENT.sub("", line))
        if not words or words[0].startswith("#"):
            continue
        if len(words) < 2 or words[0] != "user":
            problems.append(f"{where}:{number} should start with user keyword followed by the username.")
            continue

        _, name, *rules = words
        if name in found:
            problems.append(f"WARNING: Duplicate user '{name}' found on line {number}.")
            continue
        try:
            found[name] = Account(name, all_channels=all_channels).changed(joined_selectors(rules), catalogue)
        except RuleError as reason:
            problems.append(f"{where}:{number}: {reason}.")
            continue

        has_own = "resetpass" in map(str.lower, rules) or (found[name].passwords and not is_typed)
        if name == "default" and config.text("requirepass") and not has_own:
            found[name] = found[name].changed(["nopass"], catalogue)

    if problems:
        raise RuleError(
            f"{' '.join(problems)} WARNING: ACL errors detected, no change to the previously active ACL"
            " rules was performed"
        )
    return found


def with_hashes(line: str) -> str:
    """`NAME RULES...` with `#HASH` for each `>PASSWORD`, and `!HASH` for each `<PASSWORD`."""
    name, *rules = split_rules(line) or [""]
    marks = {">": "#", "<": "!"}
    hashed = (
        marks[rule[0]] + password_digest(as_bytes(rule[1:])) if rule[0] in marks else rule for rule in rules
    )
    return " ".join([name, *hashed])


def lines_by_name(lines: Iterable[str]) -> dict[str, str]:
    """The lines of the clients' users, with hashed passwords."""
    return {
        words[1]: f"user {with_hashes(' '.join(words[1:]))}"
        for words in map(split_rules, lines)
        if len(words) > 1 and words[0] == "user" and words[1] != MEMBER_USER
    }
