"""Names what a Grapevine source has configured, and following does not copy."""

from __future__ import annotations

import shlex
from collections.abc import Iterator, Mapping, Set
from typing import Final

from client.inspection.finding import Finding
from client.inspection.namespace_usage import node_usage
from client.settings import as_dict
from deploy.following.side import Layout
from node.acl.foreign_rules import parse_acl_list
from node.config.cluster_parameters import COMPARED, why_not_shared
from node.config.config_file import split_rules
from node.config.namespace_definitions import from_text
from node.config.redis_conf import BY_ANY_NAME, EFFECTIVE_PARAMETERS

# These describe a side's machines, or have a check of their own.
_OF_EACH_SIDE: Final = (
    "tls-", "protected-mode", "router-proxy-address", "spread-databases", "cluster-databases", "namespace",
)  # fmt: skip
_ALSO_COMPARED: Final = ("rename-command", "enable-debug-command")
_NAMES: Final = sorted(
    each.name
    for each in EFFECTIVE_PARAMETERS
    if (each in COMPARED or not why_not_shared(each) or each.name in _ALSO_COMPARED)
    and not each.name.startswith(_OF_EACH_SIDE)
)


async def settings_left_behind(source: Layout, cluster: Layout) -> list[Finding]:
    """Warnings about parameters, namespaces and the user `default`. Raises Failed if a side is silent."""
    if not source.is_grapevine:
        return []

    their_values, their_rules = await _configuration(source)
    our_values, our_rules = await _configuration(cluster)
    found = [*differing_settings(their_values, our_values), *differing_default(their_rules, our_rules)]

    theirs, ours = ({name for name, _ in node_usage(each.primaries[0].info)} for each in (source, cluster))
    return [*found, *missing_namespaces(theirs - ours, their_values.get("namespace", ""))]


def missing_namespaces(names: Set[str], configured: str) -> Iterator[Finding]:
    """Names those from the source's configuration. Following copies the ones of NAMESPACE SET. No I/O.

    Args:
        names: the namespaces that only the source has.
        configured: its parameter `namespace`.
    """
    if missing := sorted(names & from_text(configured).keys()):
        text = f"the namespaces in the source's configuration are not copied ({', '.join(missing)})"
        yield Finding(f"{text}: repeat each line there with NAMESPACE SET", name="namespaces")


def differing_settings(theirs: Mapping[str, str], ours: Mapping[str, str]) -> Iterator[Finding]:
    """Compares two replies to CONFIG GET, as far as both have a parameter. No I/O."""
    names = [name for name in _NAMES if name in theirs and ours.get(name, theirs[name]) != theirs[name]]
    hidden = [name for name in names if BY_ANY_NAME[name].confidential or BY_ANY_NAME[name].secret]
    at_start = [name for name in names if name not in hidden and why_not_shared(BY_ANY_NAME[name])]
    at_runtime = [name for name in names if name not in (*hidden, *at_start)]

    def shown(name: str) -> str:
        return shlex.quote(f"{name}={theirs[name]}")

    if at_runtime:
        command = f"grapevine config set {' '.join(map(shown, at_runtime))}"
        yield Finding(f"settings are not copied. For the source's values, run: {command}", name="settings")
    if hidden:  # a placeholder would spoil the command
        text = f"the source has other values of {', '.join(hidden)}, which are not copied"
        yield Finding(f"{text}: read them there with CONFIG GET", name="settings")
    if at_start:
        text = f"the source starts with {' '.join(map(shown, at_start))}, and this cluster does not"
        yield Finding(f"{text}: change its configuration, and restart it", name="parameters")


def differing_default(theirs: str, ours: str) -> Iterator[Finding]:
    """Compares the rules of `default`; '' if they are hidden. Each side may have its own password. No I/O."""

    def passwords(rules: str) -> set[str]:
        return {word for word in split_rules(rules) if word.startswith("#")}

    def permissions(rules: str) -> str:
        ignored = {"nopass", "sanitize-payload", *passwords(rules)}
        return " ".join(word for word in split_rules(rules) if word not in ignored)

    if not (theirs and ours):
        return

    differences = []
    if permissions(theirs) != permissions(ours):
        differences.append(f"has the rules `{permissions(theirs)}`")
    if "nopass" in split_rules(theirs) and "nopass" not in split_rules(ours):
        differences.append("needs no password")
    if len(passwords(theirs)) > 1 and passwords(theirs) - passwords(ours):
        differences.append("has further passwords")
    if differences:
        text = f"the user default is not copied, and at the source it {' and '.join(differences)}"
        yield Finding(f"{text}: adapt its clients, or use ACL SETUSER here", name="default-user")


async def _configuration(side: Layout) -> tuple[dict[str, str], str]:
    """A primary's parameters, and the rules of `default`. What it refuses to tell is empty."""
    questions = [("CONFIG", "GET", "*"), ("ACL", "LIST")]
    replies = await side.side.pipeline(side.primaries[0].address, questions)
    values, users = (each if isinstance(each, list) else [] for each in replies)
    rules = parse_acl_list([line for line in users if isinstance(line, bytes)])
    return as_dict(values), rules.get("default", "")
