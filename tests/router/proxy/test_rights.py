"""The router's own login sets a client's state, and lends the client nothing else."""

from __future__ import annotations

from dataclasses import replace

import pytest

from node.engine.data.database_layout import DatabaseLayout
from router.proxy.identity import Identity
from router.proxy.repeats import commands_of
from router.proxy.rights import database_refusal, greeting_for
from tests.router.proxy.one_shard import proxy_for
from tests.support.in_process import code_of, pipeline, start_node
from tests.support.oracle import Ours

APP = "user=app on >pw ~* +get"
LAYOUT = DatabaseLayout(16, frozenset(range(4)))
SELECTED = Identity(b"app", b"pw", database=3, layout=LAYOUT)


def test_a_user_without_select_keeps_its_database():
    assert database_refusal(Ours(APP).engine, SELECTED) is None


def test_a_router_without_a_login_refuses_at_once():
    assert b"'select'" in database_refusal(Ours(APP, "requirepass=a").engine, SELECTED)


@pytest.mark.parametrize("identity", [Identity(), SELECTED, replace(SELECTED, password=None)])
def test_the_clients_login_comes_behind_the_state_and_must_not_fail(identity):
    node = Ours(APP, "user=members on >m +@all", "masteruser=members", "masterauth=m")
    node.users.set_user("default", ["-@connection"])
    *state, login = commands_of(b"".join(greeting_for(node.engine, identity, reading=True)[1:-3]))
    assert [b"READONLY"] in state
    assert identity.user in login


@pytest.mark.slow
async def test_a_login_that_the_node_refuses_leaves_no_connection_with_the_routers_rights(nursery, tmp_path):
    _, address = await start_node(nursery, tmp_path)
    async with proxy_for(address, tmp_path) as (router, proxy):
        router.users.set_user("app", ["on", ">pw", "~*", "+set"])
        router.config.set_many([("router-timeout-ms", "200")])
        replies = await pipeline(proxy, "CLIENT NO-TOUCH ON", "AUTH app pw", "SET k v")
        assert code_of(replies[-1]) in ("WRONGPASS", "CLUSTERDOWN")  # the second on a slow machine
        assert await pipeline(address, "DBSIZE") == [0]
