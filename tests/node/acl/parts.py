"""Clients, tokens and replies that the tests of this folder share."""

from __future__ import annotations

from dataclasses import replace
from datetime import UTC, datetime
from typing import Any
from unittest.mock import AsyncMock, Mock
from urllib.parse import urlencode

import trio
from botocore.auth import SigV4QueryAuth
from botocore.awsrequest import AWSRequest
from botocore.credentials import Credentials

from gossip.topology import USER_PREFIX
from node.acl.cluster_users import ClusterUsers
from node.acl.tokens import TokenKeys, signing_key
from tests.support.oracle import Ours
from tests.support.protocol import request
from tests.support.views import topology_of

WRONG = b"-WRONGPASS invalid username-password pair or user is disabled.\r\n"
NOAUTH = b"-NOAUTH Authentication required.\r\n"
OK = b"+OK\r\n"


def say(session, *words: bytes) -> bytes:
    return session.feed(request(list(words)))


NOW = datetime(2026, 12, 22, 23, 58, tzinfo=UTC)
SECRET = "a secret"
KNOWN = TokenKeys("prod", ("app",), {"KEY/20261222/local": signing_key(SECRET, "20261222", "local").hex()})


def token(**more: Any) -> bytes:
    """As botocore signs it for ElastiCache, at a time of ours."""
    reported = {
        "host": "prod", "user": "app", "action": "connect", "secret": SECRET, "key": "KEY", "region": "local",
        "service": "elasticache", "at": NOW, "expires": 900, "session": None,
    } | more  # fmt: skip
    query = urlencode({"Action": reported["action"], "User": reported["user"]})
    request = AWSRequest("GET", f"https://{reported['host']}/?{query}")
    credentials = Credentials(reported["key"], reported["secret"], reported["session"])
    signer = SigV4QueryAuth(credentials, reported["service"], reported["region"], expires=reported["expires"])
    request.context["timestamp"] = reported["at"].strftime("%Y%m%dT%H%M%SZ")
    signer._modify_request_before_signing(request)
    text = signer.string_to_sign(request, signer.canonical_request(request))
    signer._inject_signature_to_request(request, signer.signature(text, request))
    return str(request.url).removeprefix("https://").encode()


def valid_passwords(node, name="default"):
    return "".join(each for each in "abc" if say(node.connect(), b"AUTH", name.encode(), each.encode()) == OK)


def client(node, *commands):
    session = node.connect()
    node.pump.sessions[session.id] = session
    for command in commands:
        assert not say(session, *command.encode().split()).startswith(b"-")
    return session


class Member:
    """The member a, with real users. The test decides what gossip brings."""

    id, cluster_id = "a", "one"

    def __init__(self, *settings, members="abc", seeds=(), searches=False, ranges=(), **view):
        self.topology, self.seeds = topology_of({}, ranges, free=members, **view), seeds
        self.node, self.exchange_soon = Ours(*settings), Mock()
        self.save, self.save_soon = AsyncMock(), Mock()
        self.core = Mock(settled_version=lambda _register: None)  # so every change takes a vote
        self.users = ClusterUsers(self.node.users, self, searches=searches)

    def decide(self, **users):
        self.topology = replace(self.topology, users=self.topology.users | users)

    async def propose(self, register, change):
        name = register.removeprefix(USER_PREFIX)
        self.decide(**{name: change(change(self.topology.users.get(name)))})  # a retry sees its own effect

    async def wait_changed(self, version):
        await trio.sleep(1)
