"""Parameters of authentication and access control."""

from __future__ import annotations

import os
from collections.abc import Sequence
from dataclasses import dataclass
from ipaddress import IPv4Network, IPv6Network, ip_network
from typing import ClassVar, Final

from node.config.config_file import split_words
from node.config.config_text import quote
from node.config.parameter_kinds import (
    INT64_MAX,
    LOCAL_FILE,
    BadValue,
    Choice,
    Integer,
    Kind,
    NamePairs,
    Parameter,
    Value,
    YesNo,
)
from node.config.rate_limits import RATE_LIMITS, RateLimits

_TEXT: Final = Kind()

type Network = "IPv4Network | IPv6Network"


def read_network(word: str) -> Network:
    """
    Raises:
        BadValue: the word is not a network.
    """
    try:
        return ip_network(word, strict=False)
    except ValueError:
        raise BadValue(f"{word} is no network: write it as 10.1.0.0/16 or fd00:1::/32") from None


def read_networks(text: str) -> tuple[Network, ...]:
    """The value of a `Networks` parameter. Raises as `read_network`."""
    return tuple(map(read_network, text.replace(",", " ").split()))


@dataclass(frozen=True, slots=True)
class Networks(Kind):
    """Networks, separated by spaces. With `commas`, those separate too, as in Valkey."""

    commas: bool = False

    def parse(self, text: str, _before: Value, /) -> Value:
        for word in (text.replace(",", " ") if self.commas else text).split():
            read_network(word)
        return text


@dataclass(frozen=True, slots=True)
class Renames(Kind):
    """Pairs of a command and its new name, as words of a file: a name may be empty or hold any character."""

    adds_up: ClassVar[bool] = True

    def join(self, words: Sequence[str]) -> str:
        return words[0] if len(words) == 1 else " ".join(map(quote, words))

    def parse(self, text: str, _before: Value, /) -> Value:
        try:
            rename_pairs(text)
        except ValueError:
            raise BadValue('write a command and its new name, or "" to disable it') from None
        return text


def rename_pairs(text: str) -> list[tuple[str, str]]:
    """The old and new names in a value of `rename-command`.

    Raises:
        ValueError: a quote is open, or a name has no partner.
    """
    words = split_words(text)
    return list(zip(words[::2], words[1::2], strict=True))


SENT_BY_PROXIES: Final = frozenset(
    {
        "asking", "client", "dbsize", "exists", "hello", "info", "ping", "readonly", "scan", "script",
        "select", "unlink", "unwatch",
    }
)  # fmt: skip
"""A proxy sends these to the nodes with a client's login, also if that client has sent another command."""

_NETWORKS: Final = Networks()

# Protected mode is off in the image, as in Redis's. A container has no local clients, and only the ports that
# its owner publishes can be reached.
_IS_IN_IMAGE: Final = os.environ.get("GRAPEVINE_DEFAULTS") == "redis-image"

SECURITY_PARAMETERS: Final = (
    Parameter(
        "requirepass", _TEXT, "", secret=True,
        not_shared="the cluster stores no secrets. Use ACL SETUSER default '>PASSWORD'",
        doc="Password of the user `default`, which applies to clients that send no user name"
        " (docs/operate/security.md). Empty: no password.",
    ),
    Parameter(
        "masteruser", _TEXT, "", secret=True, alias="primaryuser",
        doc="User that this process logs in as at other nodes, for replication and for messages within the"
        " cluster. Empty: `default`.",
    ),
    Parameter(
        "masterauth", _TEXT, "", secret=True, alias="primaryauth",
        doc="Password of `masteruser`. Empty: the process sends no password. `CONFIG GET` shows it only at a"
        " stand-alone node.",
    ),
    Parameter(
        "accept-unneeded-auth", YesNo(), False, grapevine_only=True,
        doc="Answer `AUTH password` with OK instead of an error while the user `default` has no password."
        " You can then give clients a password before the server requires it.",
    ),
    Parameter(
        "aclfile", _TEXT, "", runtime=False,
        doc="File with one line `user NAME RULES...` per user, relative to `dir`. The node reads it at the"
        " start and on `ACL LOAD`; `ACL SAVE` writes it. The file must exist, and the configuration must"
        " then have no `user` lines.",
    ),
    Parameter(
        "iam-key-file", _TEXT, "", grapevine_only=True, not_shared=LOCAL_FILE,
        doc="File with the keys that verify AWS IAM tokens sent as passwords"
        " (docs/operate/elasticache-api.md). `grapevine manage` writes it.",
    ),
    Parameter(
        "client-allow", _NETWORKS, "", grapevine_only=True, confidential=True,
        doc="Networks from which clients may connect, separated by spaces: `10.1.0.0/16 fd00:1::/32`. This"
        " machine and the members of the cluster are always allowed. Existing connections are kept. Empty:"
        " all networks.",
    ),
    Parameter(
        "priority-subnets", Networks(commas=True), "", confidential=True,
        doc="Networks whose clients may use the connections of `maxclients-reserved`, separated by spaces or"
        " commas. They get no other privilege. Empty: none, and nothing is reserved.",
    ),
    Parameter(
        "http-allow", _NETWORKS, "", grapevine_only=True, confidential=True,
        doc="Like `client-allow`, for `http-port`: scrapers, probes and the console. Empty: all networks.",
    ),
    Parameter(
        "cluster-allow", _NETWORKS, "", grapevine_only=True, confidential=True,
        not_shared="a wrong value would cut off the vote that corrects it. Put it into each process's"
        " configuration",
        doc="Like `client-allow`, for the cluster bus. Messages from other addresses are dropped unread, so"
        " include the networks of future members. Empty: all networks.",
    ),
    Parameter(
        RATE_LIMITS, RateLimits(), "", grapevine_only=True,
        doc="Requests a second that a user's clients may send to each node or router, separated by spaces:"
        " `batch=2000 web=500`. Above that, they wait in turn and get no error (docs/operate/rate-limits.md)."
        " Empty: no limits.",
    ),
    Parameter(
        "acl-pubsub-default", Choice(("resetchannels", "allchannels")), "resetchannels",
        doc="Pub/sub channels that a new user may access: none (`resetchannels`) or all (`allchannels`).",
    ),
    Parameter(
        "acllog-max-len", Integer(0, INT64_MAX), 128, unit="entries", compared=False,
        doc="Number of entries in `ACL LOG`.",
    ),
    Parameter(
        "protected-mode", YesNo(), not _IS_IN_IMAGE,
        doc="Refuse clients of other machines while the user `default` needs no password. The machines of"
        " the cluster's members get in while those run. Existing connections are kept. Without a password or"
        " `cluster-allow`, only the hosts of `join` can join from elsewhere without the gossip key. In the"
        " image the default is `no`.",
    ),
    Parameter(
        "rename-commands", NamePairs(), "", grapevine_only=True, confidential=True,
        doc="Pairs of a command and the name that clients must use for it: `flushall wipe keys blocked`. The"
        " name `blocked` disables a command. Replication and the user of `masteruser` keep the real names:"
        " give members such a user before you rename what they send (PING, INFO, CLUSTER, PSYNC). ACL rules"
        " use the real names too. Not with router-mode proxy.",
    ),
    Parameter(
        "rename-command", Renames(), "", runtime=False, secret=True, hidden=True,
        doc='Like `rename-commands`, in the form of redis.conf: one line per command, with a new name of any'
        ' length, or `""` to disable it. CONFIG GET does not show these names. A proxy takes only `""`.',
    ),
    Parameter(
        "enable-debug-command", Choice(("no", "local", "yes")), "no", runtime=False,
        doc="Allow DEBUG for no client (`no`), for clients on this machine (`local`) or for all (`yes`).",
    ),
    Parameter(
        "gossip-key-file", _TEXT, "", grapevine_only=True, not_shared=LOCAL_FILE,
        doc="File with the keys that encrypt the cluster bus (AES-GCM). Each line holds 32, 48 or 64"
        " hexadecimal digits (`openssl rand -hex 32`), or `none` for unencrypted messages. The first key"
        " encrypts; all keys decrypt. Setting it again or sending SIGHUP reloads the file. Empty: the"
        " member's own `sealed.keys`. If you set it to empty, a first start makes no key.",
    ),
)  # fmt: skip
