"""The proxy sends a write once, and runs every command as the user that its client logged in as."""

from __future__ import annotations

from collections import Counter
from contextlib import AsyncExitStack, asynccontextmanager, suppress

import pytest
import trio

from client.connection import ConnectionLost
from client.ports import free_port
from node.commands import all_commands
from router.commands import refuse
from router.proxy.command_routing import rule_of
from tests.node.replication.parts import Client
from tests.router.proxy.one_shard import proxy_for
from tests.support.in_process import HANG_UP, code_of, pipeline, start_node, start_scripted
from tests.support.views import topology_of
from tests.support.waiting import until

pytestmark = pytest.mark.slow

# Each user may read the key of its own name only.
WHO_AM_I = """
for _, name in ipairs({'default', 'admin', 'app'}) do
    if redis.acl_check_cmd('get', name) then return {ok='I am ' .. name} end
end
"""


async def test_after_a_broken_connection_only_harmless_commands_are_sent_again(nursery, tmp_path):
    received, commands = Counter(), [None]

    def answer(command):
        received[command] += 1
        return HANG_UP if command == commands[-1] and received[command] == 1 else b"+OK\r\n"

    async with proxy_for(await start_scripted(nursery, answer, free_port()), tmp_path) as (_, proxy):
        for script, times in {
            "GET k": 2, "INCR k": 1, "RPUSH k v": 1, "SET k v NX": 1, "EVAL x 1 k": 1,
            "XREAD STREAMS k 0": 2, "XREADGROUP GROUP g c STREAMS k >": 1,
            "MULTI, GET k, TTL k, EXEC": 2, "MULTI, GET k, INCR k, EXEC": 1, "MULTI, INCR k, GET k, EXEC": 1,
            "WATCH k, MULTI, SET k v, EXEC": 1, "MULTI, LRANGE k 0 -1, DEL k, EXEC": 1,
            "SET k v": 2, "DEL k": 1, "SADD k v": 1, "PUBLISH k v": 1, "FUNCTION DELETE f": 1,
        }.items():  # fmt: skip
            received.clear()
            commands = script.split(", ")
            with suppress(ConnectionLost):  # so the client learns that the outcome is unknown
                await pipeline(proxy, *commands)
            assert received[commands[-1]] == times, script


async def test_the_login_lasts_until_another_one_or_reset(nursery, tmp_path):
    node, address = await start_node(nursery, tmp_path)

    async with (
        proxy_for(address, tmp_path) as (router, proxy),
        await trio.open_tcp_stream(proxy.host, proxy.port) as stream,
    ):
        for users in (node.users, router.users):
            for name in ("app", "admin"):
                users.set_user(name, ["on", ">pw", f"~{name}", "+@all"])
        client = Client(stream)
        for command, user in (
            (b"AUTH app pw", b"app"),
            (b"HELLO 3", b"app"),
            (b"HELLO 2", b"app"),
            (b"AUTH admin wrong", b"app"),
            (b"HELLO 3 AUTH admin pw", b"admin"),
            (b"HELLO 2 SETNAME n", b"admin"),
            (b"HELLO 2 SETNAME auth", b"admin"),
            (b"HELLO 2 AUTH app pw BAD", b"admin"),
            (b"HELLO 2 AUTH admin pw AUTH app pw", b"app"),
            (b"RESET", b"default"),
        ):
            await client.send(*command.split())
            await client.send(b"EVAL", WHO_AM_I.encode(), b"0")
            with trio.fail_after(20):
                while not (line := await client.line()).startswith(b"+I am "):
                    pass
            assert line == b"+I am " + user, command


async def test_no_transaction_changes_the_connection_that_clients_share(nursery, tmp_path):
    arguments = {
        "auth": "app x", "hello": "3", "replconf": "ack 1", "client|reply": "skip", "client|prefix": "{a}",
        "client|capa": "redirect", "client|no-evict": "on", "client|no-touch": "on", "client|tracking": "on",
        "client|import-source": "on", "unsubscribe": "a b", "punsubscribe": "a b", "sunsubscribe": "a a",
    }  # fmt: skip
    rows = [
        each
        for spec in all_commands()
        for each in spec.subcommands or (spec,)
        if each.name not in ("quit", "reset")
        and (each.group in ("connection", "pubsub") or each.name in ("monitor", "replconf", "readonly"))
    ]
    # After a slow command, the router names its client to the node, and EXEC is no longer the last one.
    node, address = await start_node(nursery, tmp_path, "slowlog-log-slower-than=-1")
    node.users.set_user("app", ["on", "nopass", "~*", "+@all"])

    async def shared_state():
        *_, (value,) = await pipeline(proxy, "MULTI", "GET k", "EXEC")
        (clients,) = await pipeline(address, "CLIENT LIST")
        (line,) = (each for each in clients.splitlines() if b" cmd=exec " in each)
        kept = (b"id", b"name", b"flags", b"db", b"user", b"redir", b"resp", b"capa")
        return value, [field for field in line.split() if field.partition(b"=")[0] in kept]

    async with proxy_for(address, tmp_path) as (_, proxy):
        await pipeline(proxy, "SET k v")
        before = await shared_state()
        for spec in rows:
            name = spec.name.replace("|", " ")
            words = arguments.get(spec.name, "0 " * (abs(spec.arity) - len(name.split())))
            assert (await pipeline(proxy, "MULTI", f"{name} {words}", "EXEC", "GET k"))[-1] == b"v", name
            assert await shared_state() == before, name
        replies = await pipeline(proxy, "MULTI", "SET k w", "HELLO 3", "EXEC", "GET k", "CLIENT PREFIX {a}")
        assert list(map(code_of, replies)) == [b"OK", b"QUEUED", "ERR", "EXECABORT", b"v", "ERR"]


async def test_what_the_proxy_refuses_is_refused_inside_a_transaction_too(nursery, tmp_path):
    node, address = await start_node(nursery, tmp_path)
    async with proxy_for(address, tmp_path) as (router, proxy):
        lines = ["CONFIG SET requirepass x", "config set timeout 0 RequirePass x", "CLIENT PREFIX {a}"]
        lines.append("DEBUG SLEEP 0")  # to a node on its machine, the router is a local client
        for spec in all_commands():
            forwarded = rule_of(spec) is not None
            if router.engine.registry.get(spec.name).spec.handler is refuse and not forwarded:
                words = (
                    f"{spec.name} {spec.subcommands[0].name.partition('|')[2]}"
                    if spec.subcommands
                    else spec.name
                )
                lines.append(words + " 0" * (abs(spec.arity) - len(words.split())))
        assert "swapdb 0 0" in lines
        for line in lines:
            replies = await pipeline(proxy, line, "MULTI", line, "EXEC")
            assert list(map(code_of, replies)) == ["ERR", b"OK", "ERR", "EXECABORT"], line
        assert node.config.text("requirepass") == ""
        replies = await pipeline(proxy, "MULTI", "CONFIG SET masteruser requirepass", "PUBLISH a b", "EXEC")
        assert replies[-1] == [b"OK", 0]


@asynccontextmanager
async def talking(address, *lines):
    async with await trio.open_tcp_stream(address.host, address.port) as stream:
        client = Client(stream)
        for line in lines:
            await client(*line.encode().split())
        yield client


@pytest.mark.extended
async def test_timeout_closes_only_idle_clients(nursery, tmp_path):
    node, address = await start_node(nursery, tmp_path)
    async with proxy_for(address, tmp_path) as (router, proxy), AsyncExitStack() as stack:
        listeners = [
            await stack.enter_async_context(talking(port, line))
            for port in (address, proxy)
            for line in ("SUBSCRIBE news", "PSUBSCRIBE n*", "MONITOR")
        ]
        worker = await stack.enter_async_context(talking(proxy))
        await worker.send(b"BLPOP", b"jobs", b"0")
        await until(lambda: any(each.blocked for each in node.pump.sessions.values()))
        idlers = [await stack.enter_async_context(talking(port, "GET k")) for port in (address, proxy)]
        node.pump.idle_timeout_s = router.pump.idle_timeout_s = 1
        for client in idlers:
            with pytest.raises(trio.BrokenResourceError), trio.fail_after(20):
                await client.reply()
        node.pump.idle_timeout_s = router.pump.idle_timeout_s = 0
        await pipeline(address, "PUBLISH news x", "RPUSH jobs x")
        with trio.fail_after(20):
            assert all([await client.reply() for client in (*listeners, worker)])


async def test_a_full_router_closes_no_connection_of_a_client_that_has_logged_in(nursery, tmp_path):
    node, address = await start_node(nursery, tmp_path)
    async with proxy_for(address, tmp_path) as (router, proxy):
        for users in (node.users, router.users):
            users.set_user("default", [">pw"])
        async with talking(proxy, "AUTH pw", "GET k", "SUBSCRIBE news"):
            assert all(
                each.authenticated for each in router.pump.sessions.values() if each.command_count == 0
            )


async def test_a_subscriber_of_key_events_learns_that_a_primary_refuses_it(nursery, tmp_path):
    node, address = await start_node(nursery, tmp_path)
    async with proxy_for(address, tmp_path) as (router, proxy):
        router.users.set_user("app", ["on", ">pw", "&*", "+@all"])
        async with talking(proxy, "AUTH app pw") as client:
            assert "WRONGPASS" in str(await client(b"SUBSCRIBE", b"__keyevent@0__:expired"))
            assert await client(b"PING") == b"PONG"
            node.users.set_user("app", ["on", ">pw", "&*", "+@all"])
            await until(lambda: not any(each.refusal for each in router.proxy.states.all_links()))
            assert (await client(b"SUBSCRIBE", b"__keyevent@0__:expired"))[-1] == 1
            _, stranger = await start_node(nursery, tmp_path)
            members = {
                name: {"host": at.host, "port": at.port} for name, at in (("a", address), ("b", stranger))
            }
            ranges = [(0, 8191, "s"), (8192, 16_383, "t")]
            router.proxy.apply_topology(topology_of({"s": "a", "t": "b"}, ranges, voters="a", **members))
            with pytest.raises(trio.BrokenResourceError), trio.fail_after(20):
                await client.reply()


async def test_a_client_whose_request_has_timed_out_can_log_in_again(nursery, tmp_path):
    node, address = await start_node(nursery, tmp_path)
    async with proxy_for(address, tmp_path) as (router, proxy):
        router.users.set_user("app", ["on", ">old", ">new", "~*", "+@all"])
        node.users.set_user("app", ["on", ">new", "~*", "+@all"])
        router.config.set_many([("router-timeout-ms", "100")])
        async with talking(proxy, "AUTH app old", "GET k") as client:
            router.config.set_many([("router-timeout-ms", "10000")])
            await client.stream.send_all(b"AUTH app new\r\nINCR k\r\n")
            with trio.fail_after(10):
                assert [await client.reply(), await client.reply()] == [b"OK", 1]


@pytest.mark.parametrize("first", ["node", "router"])
async def test_only_kept_connections_outlive_the_first_password(nursery, tmp_path, first):
    node, address = await start_node(nursery, tmp_path)
    async with proxy_for(address, tmp_path) as (router, proxy), talking(proxy, "GET k") as kept:
        [links] = router.proxy.states.all_links()
        (node if first == "node" else router).users.set_user("default", [">pw"])
        await kept.send(b"BLPOP", b"none", b"0.001")  # it needs a new node connection
        await until(lambda: links.identity.password is None or first == "node")
        (router if first == "node" else node).users.set_user("default", [">pw"])
        # This node is in no cluster, so it lets no router act for a user. The client must not stay in vain.
        with pytest.raises(trio.BrokenResourceError), trio.fail_after(20):  # noqa: PT012
            await kept.reply()
            await kept(b"SUBSCRIBE", b"news")
            await kept.reply()
        async with talking(proxy) as stranger:
            assert "NOAUTH" in str(await stranger(b"GET", b"k"))
            [client] = router.proxy.states.clients()
            assert router.proxy.states.of(client).identity.password == b""


async def test_a_refused_login_closes_only_the_client_that_needed_it(nursery, tmp_path):
    node, address = await start_node(nursery, tmp_path)
    async with proxy_for(address, tmp_path) as (router, proxy), AsyncExitStack() as stack:
        states = router.proxy.states
        for users in (node.users, router.users):
            users.set_user("app", ["on", ">old", "~*", "+@all"])
        worker, reader = [
            await stack.enter_async_context(talking(proxy, "AUTH app old", "GET k")) for _ in range(2)
        ]
        worker_id = await worker(b"CLIENT", b"ID")
        links = states.of(router.pump.sessions[worker_id])
        for users in (node.users, router.users):
            users.set_user("app", ["<old", ">new"])
        states.review_logins()
        # It needs a new node connection, and a node in no cluster lets no router act for a user.
        with pytest.raises(trio.BrokenResourceError):
            await worker(b"BLPOP", b"jobs", b"0")
        assert await reader(b"INCR", b"k") == 1
        links.on_login_refused(worker_id)  # a refusal may arrive after its client has left
        assert await reader(b"INCR", b"k") == 2
        links.on_login_refused(0)  # of the connection that all share
        with pytest.raises(trio.BrokenResourceError):
            await reader.reply()


async def test_the_router_does_not_act_for_a_login_that_no_node_has_accepted(nursery, tmp_path):
    node, address = await start_node(nursery, tmp_path)
    node.users.set_user("default", [">pw"])
    async with proxy_for(address, tmp_path) as (router, proxy), talking(proxy) as early:
        assert "NOAUTH" in str(await early(b"GET", b"k"))
        router.users.set_user("default", [">pw"])
        with pytest.raises(trio.BrokenResourceError), trio.fail_after(20):
            await early.reply()


async def test_a_watch_ends_when_it_would_at_a_node(nursery, tmp_path):
    node, address = await start_node(nursery, tmp_path)
    async with proxy_for(address, tmp_path) as (_, proxy):
        for ending in ("UNWATCH", "RESET", "DISCARD", "EXEC", "MULTI|DISCARD", "MULTI|EXEC x", "EXEC x"):
            lines = f"WATCH k|{ending}|SET k v|MULTI|GET k|EXEC".split("|")
            assert (await pipeline(proxy, *lines))[-1] == (await pipeline(address, *lines))[-1], ending
        await pipeline(proxy, "WATCH k", "SET k v")
        await until(lambda: not any(each.watch_broken for each in node.pump.sessions.values()))


async def test_a_script_that_does_not_compile_does_not_exist(nursery, tmp_path):
    _, address = await start_node(nursery, tmp_path)
    async with proxy_for(address, tmp_path) as (_, proxy):
        for text, exists in (("return(", 0), ("#!basic", 0), ("error()", 1)):
            [digest] = await pipeline(address, f"EVAL return(redis.sha1hex(ARGV[1])) 0 {text}")
            assert (await pipeline(proxy, f"EVAL {text} 0", f"SCRIPT EXISTS {digest.decode()}"))[1] == [
                exists
            ]


@pytest.mark.parametrize(
    ("mode", "lines"),
    [
        ("OPTOUT", "CLIENT CACHING NO|PING|XLEN k"),
        ("OPTOUT", "CLIENT CACHING NO|MULTI|DISCARD|XLEN k"),
        ("OPTOUT", "CLIENT CACHING NO|XREAD STREAMS other 0|XLEN k"),
        ("OPTOUT", "WATCH k|MULTI|XLEN k|EXEC|WATCH k|UNWATCH"),
        ("OPTIN", "CLIENT CACHING YES|XREAD STREAMS k 0"),
        ("OPTIN", "CLIENT CACHING YES|CLIENT ID|MULTI|XLEN k|EXEC"),
    ],
)
async def test_client_caching_leaves_no_cached_key_untracked(nursery, tmp_path, mode, lines):
    _, address = await start_node(nursery, tmp_path)
    async with proxy_for(address, tmp_path) as (_, proxy):
        for port in (address, proxy):
            async with talking(port) as client:
                script = f"HELLO 3|CLIENT TRACKING ON {mode}|{lines}|XADD k * f v|XLEN other|ECHO end|"
                await client.stream.send_all(script.replace("|", "\r\n").encode())
                with trio.fail_after(20):
                    while (line := await client.line()) not in (b"invalidate", b"end"):
                        pass
                assert line == b"invalidate", port


async def test_a_new_target_of_redirect_takes_over_from_one_that_has_gone(nursery, tmp_path):
    _, address = await start_node(nursery, tmp_path)
    async with (
        proxy_for(address, tmp_path) as (router, proxy),
        talking(proxy) as client,
        talking(proxy) as new,
    ):
        new_id = await new(b"CLIENT", b"ID")
        await new(b"SUBSCRIBE", b"__redis__:invalidate")
        async with talking(proxy) as old:
            old_id = await old(b"CLIENT", b"ID")
            await client.stream.send_all(b"HELLO 3\r\nCLIENT TRACKING ON REDIRECT %d\r\n" % old_id)
            await client.stream.send_all(b"GET k\r\nECHO read\r\n")
            with trio.fail_after(20):
                while await client.line() != b"read":
                    pass
        await until(lambda: old_id not in router.pump.sessions)
        await client.stream.send_all(b"CLIENT TRACKINGINFO\r\nECHO told\r\n")
        with trio.fail_after(20):
            lines = [await client.line()]
            while lines[-1] != b"told":
                lines.append(await client.line())
        assert {b"~2", b"broken_redirect", b":%d" % old_id} <= set(lines)
        assert await client(b"CLIENT", b"TRACKING", b"ON", b"REDIRECT", b"%d" % new_id) == b"OK"
        assert await client(b"PING") == b"PONG"  # and no tracking-redir-broken
        assert await new(b"PING") == [b"message", b"__redis__:invalidate", None]
        assert await new.reply() == [b"pong", b""]


async def test_a_whole_database_describes_tracking_as_a_node_does(nursery, tmp_path):
    _, address = await start_node(nursery, tmp_path)
    async with proxy_for(address, tmp_path) as (_, proxy):
        for line in (
            "BCAST PREFIX ab PREFIX a",
            "BCAST PREFIX flags",
            "OPTIN|CACHING YES",
            "OPTOUT|CACHING NO",
        ):
            lines = [
                "SELECT 9",
                *(f"CLIENT {each}" for each in f"TRACKING ON {line}|TRACKINGINFO".split("|")),
            ]
            assert str(await pipeline(proxy, *lines)) == str(await pipeline(address, *lines))


async def test_a_subscriber_can_go_back_to_resp2(nursery, tmp_path):
    _, address = await start_node(nursery, tmp_path)
    async with proxy_for(address, tmp_path) as (_, proxy):
        for port in (address, proxy):
            async with talking(port) as client:
                await client.stream.send_all(b"HELLO 3\r\nSUBSCRIBE a_b\r\nHELLO 2\r\nPING end\r\n")
                with trio.fail_after(20):
                    while await client.line() != b"end":
                        pass
                    await pipeline(address, "PUBLISH a_b _")
                    assert await client.reply() == [b"message", b"a_b", b"_"]
                assert await client(b"PING") == [b"pong", b""]
                assert await client(b"PUNSUBSCRIBE") == [b"punsubscribe", None, 1]
                assert await client(b"UNSUBSCRIBE") == [b"unsubscribe", b"a_b", 0]
                assert await client(b"GET", b"k") is None
