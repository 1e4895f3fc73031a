"""When a request to another node goes a second time, and which connections are kept."""

from contextlib import contextmanager

import pytest
import trio

from client.call import call
from client.connection import Connection, ConnectionLost, NotConnected
from node.network.connection_pool import ConnectionPool
from node.network.member_pool import MemberPool
from tests.support.in_process import start_node


async def send(address, line: str):
    return await call(address, *line.split())


@contextmanager
def pool_of(node):
    pool = MemberPool(node.config, 1)
    try:
        yield pool
    finally:
        pool.keep(())


async def until_blocked(address) -> None:
    while b"blocked_clients:1" not in await send(address, "INFO clients"):
        pass


async def test_a_connection_is_kept_until_its_login_is_refused(nursery, tmp_path) -> None:
    node, address = await start_node(nursery, tmp_path)
    with pool_of(node) as pool:
        assert await pool.ask(address, b"CLIENT", b"ID") == await pool.ask(address, b"CLIENT", b"ID")
        await send(address, "ACL SETUSER member on >secret +@all")
        await send(address, "CONFIG SET masteruser member masterauth secret")
        await send(address, "ACL SETUSER default -echo")
        assert await pool.ask(address, b"ECHO", b"a") == b"a"

        await send(address, "ACL SETUSER member -echo")
        assert (await pool.ask(address, b"ECHO", b"a")).code == "NOPERM"


@pytest.mark.parametrize("repeatable", [False, True])
async def test_only_a_repeatable_request_goes_again_after_it_was_sent(nursery, tmp_path, repeatable) -> None:
    node, address = await start_node(nursery, tmp_path)

    async def interrupt(client_id: int) -> None:
        await until_blocked(address)
        await send(address, f"CLIENT KILL ID {client_id}")
        await send(address, "RPUSH jobs a")

    with pool_of(node) as pool:
        async with trio.open_nursery() as others:
            others.start_soon(interrupt, await pool.ask(address, b"CLIENT", b"ID"))
            if repeatable:
                assert await pool.ask(address, b"BLPOP", b"jobs", 0, repeatable=True) == [b"jobs", b"a"]
            else:
                with pytest.raises(ConnectionLost):
                    await pool.ask(address, b"BLPOP", b"jobs", 0)


async def test_a_request_that_a_failed_member_never_got_may_be_repeated(nursery, tmp_path) -> None:
    node, address = await start_node(nursery, tmp_path)
    failures = set()

    async def ask(pool: MemberPool) -> None:
        with pytest.raises((ConnectionLost, NotConnected)) as failure:
            await pool.ask(address, b"BLPOP", b"never", 0)
        failures.add(failure.type)

    async with trio.open_nursery() as requests:
        with pool_of(node) as pool:
            requests.start_soon(ask, pool)
            requests.start_soon(ask, pool)
            await until_blocked(address)
    assert failures == {ConnectionLost, NotConnected}


async def test_a_connection_is_closed_after_a_whole_period_without_use(nursery, tmp_path) -> None:
    address = (await start_node(nursery, tmp_path))[1]
    pool = ConnectionPool[Connection]()

    async def ping(connection: Connection, _is_new: bool) -> Connection:
        await connection.request("PING")
        return connection

    used = await pool.ask(address, lambda: Connection.open(address), ping, repeat_after=())
    pool.close_unused()
    assert used.usable

    pool.close_unused()
    assert not used.usable
    assert pool.is_empty
