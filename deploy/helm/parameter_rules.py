"""Describes the values of every parameter as data, so that the chart can refuse what a node would refuse.

templates/_parameters.tpl applies the rules. Patterns are in the syntax that Go and Python share.
tests/kubernetes/test_chart_parameters.py compares the chart's verdicts with a node's.
"""

from __future__ import annotations

import json
import re
from typing import Final

from deploy.kubernetes.live_parameters import LIVE_IN_PODS
from node.config.backup_parameters import WINDOW_MINUTES_MIN, DailyWindow, S3Prefix
from node.config.config import MUST_EXCEED
from node.config.message_parameters import EventClasses
from node.config.module_parameters import Ratio
from node.config.namespace_definitions import PATTERN_MARK, NamespaceLines
from node.config.parameter_kinds import (
    ENDPOINT,
    INT64_MAX,
    Choice,
    DatabaseNumbers,
    Endpoint,
    HostAndPort,
    Integer,
    Kind,
    Limits,
    Memory,
    MemoryOrAuto,
    MemoryOrPercent,
    NamePairs,
    Only,
    Percentiles,
    YesNo,
    YesOrVariants,
)
from node.config.persistence_parameters import FileName, SaveRules
from node.config.rate_limits import RateLimits
from node.config.redis_conf import BY_ANY_NAME, DIRECTIVES, OUTDATED
from node.config.retired import RETIRED, replacement_of
from node.config.security_parameters import Networks, Renames
from node.config.service_parameters import FileMode, ShutdownOptions

_SIZE: Final = "[0-9]*([kmg]?b?)"
_EXAMPLE: Final = "a size such as 512mb or 2gb"
_OCTET: Final = "(25[0-5]|2[0-4][0-9]|1[0-9][0-9]|[1-9]?[0-9])"
_IPV4: Final = rf"{_OCTET}(\.{_OCTET}){{3}}"
_NETWORK: Final = (
    rf"{_IPV4}(/(3[0-2]|[12]?[0-9]|{_IPV4}))?|[0-9a-f]{{0,4}}(:[0-9a-f]{{0,4}}){{2,7}}(\.[0-9]+)*"
    "(/(12[0-8]|1[01][0-9]|[0-9]?[0-9]))?"
)
_TIME: Final = "([01][0-9]|2[0-3]):[0-5][0-9]"


def _repeated(pattern: str) -> str:
    return f"(({pattern})( ({pattern}))*)?"


def _rule(pattern: str, expected: str, *, any_case: bool = True, **more: object) -> dict[str, object]:
    return {"pattern": f"{'(?i)' * any_case}^({pattern})$", "expected": expected, **more}


def rule_of(kind: Kind) -> dict[str, object]:  # noqa: C901 (a table)
    """`pattern` and `expected`; `low` and `high` for numbers and sizes; `minutes` for windows.

    A value must not contain a match of `forbidden`.

    Raises:
        NotImplementedError: a new kind of parameter needs a case here.
    """
    match kind:
        case Memory(low=low, high=high):
            bounds = f", from {low} to {high} bytes" if (low, high) != (0, INT64_MAX) else ""
            return _rule(_SIZE, _EXAMPLE + bounds, low=low, high=high)
        case Integer(low=low, high=high):
            return _rule("0|-?[1-9][0-9]*", f"an integer from {low} to {high}", low=low, high=high)
        case MemoryOrPercent():
            return _rule(f"{_SIZE}|0*(100|[0-9]?[0-9])%", f"{_EXAMPLE}, or a percentage")
        case MemoryOrAuto():
            return _rule(f"auto|{_SIZE}", "auto, 0 or at least 64mb", low=64 << 20, high=1e30, zero=True)
        case YesOrVariants(variants=words):
            return _rule(f"yes|no|({'|'.join(words)})( ({'|'.join(words)}))*", "yes or no")
        case ShutdownOptions(words=words):
            either = ("|".join(word for word in words if word != other) for other in ("save", "nosave"))
            return _rule("|".join(f"({each})( ({each}))*" for each in either), "options of SHUTDOWN")
        case FileMode():
            return _rule("0*[0-7]{1,3}", "permissions such as 770")
        case Renames():
            return _rule(_repeated(r"\S+ \S*"), 'a command and its new name, or ""')
        case NamespaceLines():  # the chart has removed the quotes, so a prefix cannot have blanks there
            place = r"( (prefix|literal) \S{1,256}| db [0-9]{1,5})"
            quota = "[0-9]{1,15}[kmg]?b?|(100|[1-9]?[0-9])%"
            limit = f"( maxmemory ({quota})| evict (yes|no)| (default|max)-ttl [0-9]{{1,9}})"
            name = r"(\w|[^ -~])([\w.-]|[^ -~]){0,63}"
            return _rule(
                f"({name}{limit}*{place}({place}|{limit})*)?",
                "the arguments of NAMESPACE SET, such as jobs PREFIX rq: EVICT no. A PREFIX is no pattern and"
                " no list",
                forbidden=rf"(?i) prefix \S*({PATTERN_MARK})",
            )
        case YesNo():
            return _rule("yes|no", "yes or no")
        case Choice(words=words, same=same):
            return _rule("|".join(map(re.escape, (*words, *same))), f"one of {', '.join(words)}")
        case Only(word=word, reason=reason):
            return _rule(re.escape(word), f"'{word}': {reason}")
        case Percentiles():
            return _rule(_repeated(r"0*(100(\.0*)?|[0-9]?[0-9](\.[0-9]*)?)"), "percentages between spaces")
        case DatabaseNumbers():
            number = "(0|[1-9][0-9]{0,2}|10[01][0-9]|102[0-3])"
            return _rule(f"none|({number}([ ,]+{number})*)?", "numbers of databases such as 0 2, or none")
        case Endpoint():
            return _rule(f"({ENDPOINT})?", "host:port")
        case HostAndPort():
            return _rule("(no one)?", "'no one', because the chart chooses the primaries")
        case NamePairs():
            return _rule(
                _repeated("[a-z0-9_-]{1,20} [a-z0-9_-]{1,20}"), "pairs of a command and its new name"
            )
        case Limits():
            limit = f"(normal|slave|replica|pubsub) {_SIZE} {_SIZE} (0|[1-9][0-9]{{0,8}})"
            return _rule(
                _repeated(limit), "class, hard limit, soft limit and seconds, such as pubsub 32mb 8mb 60"
            )
        case SaveRules():
            return _rule(_repeated("0*[1-9][0-9]* [0-9]+"), "seconds and changes, such as 60 1")
        case FileName():
            name = r"[^/.][^/]*|\.[^/.][^/]*|\.\.[^/]+"
            return _rule(f"|{name}" if kind.optional else name, "a file name without a directory")
        case RateLimits():
            limit = r"([^\s=]+|[^\s,;]+)=([1-9][0-9]{0,8}|1000000000)"
            return _rule(_repeated(limit), "users and their requests a second, such as batch=2000 web=500")
        case Networks():
            pattern = f"(({_NETWORK})([ ,]+({_NETWORK}))*)?" if kind.commas else _repeated(_NETWORK)
            return _rule(pattern, "networks such as 10.1.0.0/16 or fd00:1::/32")
        case EventClasses():
            letters = "A" + "".join(filter(lambda each: _accepts(kind, each), map(chr, range(36, 123))))
            return _rule(f"[{letters}]*", "event classes such as Ex", any_case=False)
        case Ratio():
            fraction = r"0?\.[0-9]*[1-9][0-9]*"
            tiny = rf"({fraction}|[1-9](\.[0-9]+)?)e-0*[1-9][0-9]?"
            return _rule(f"{fraction}|{tiny}", "a number above 0 and below 1")
        case DailyWindow():
            return _rule(f"{_TIME}-{_TIME}", "hh:mm-hh:mm, of at least an hour", minutes=WINDOW_MINUTES_MIN)
        case S3Prefix():
            url = r"(s3://[A-Za-z0-9][A-Za-z0-9._-]{1,254}(/([^/.][^/]*|\.[^/.][^/]*|\.\.[^/]+))*/?)?"
            return _rule(url, "s3://BUCKET/PREFIX", any_case=False)
    if type(kind) is not Kind:
        raise NotImplementedError(f"the chart has no rule for parameters of the kind {type(kind).__name__}")
    return {}


def _accepts(kind: Kind, text: str) -> bool:
    try:
        kind.parse(text, "")
    except ValueError:
        return False
    return True


def parameter_rules() -> str:
    """The chart's parameters.json, with one line per parameter. `live` has those that restart no pod."""
    rules = {name: rule_of(parameter.kind) for name, parameter in BY_ANY_NAME.items()}
    rules |= {name: {} for name in (*OUTDATED, "include", "user")}
    rules |= {name: {"refused": reason} for name, reason in DIRECTIVES.items()}
    rules |= {name: {"refused": replacement_of(name)} for name in RETIRED}
    pairs = [
        {"longer": _with_default(longer), "shorter": _with_default(shorter), "times": times}
        for longer, shorter, times in MUST_EXCEED
    ]
    lines = ",\n".join(f"{json.dumps(name)}: {json.dumps(rule)}" for name, rule in sorted(rules.items()))
    about = json.dumps("Generated from node/config by `python -m deploy.helm.export`.")
    live = json.dumps(sorted(name for name, each in BY_ANY_NAME.items() if each.name in LIVE_IN_PODS))
    return (
        f'{{"about": {about},\n"live": {live},\n"pairs": {json.dumps(pairs)},\n"rules": {{\n{lines}\n}}}}\n'
    )


def _with_default(name: str) -> dict[str, object]:
    parameter = BY_ANY_NAME[name]
    return {"name": name, "alias": parameter.alias, "default": parameter.default}
