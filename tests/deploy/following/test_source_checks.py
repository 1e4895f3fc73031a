"""What is wrong with a source reaches the person, the switch and the monitoring."""

import subprocess
from dataclasses import replace

import pytest
import redis
import trio

from client.errors import Failed
from client.inspection.discovery import discover
from console.page_state import build_state
from deploy.cli import main
from deploy.following.left_behind import require_loadable
from deploy.following.sample import choose, differences
from deploy.following.side import Side, survey
from tests.cluster.local import running_cluster
from tests.deploy.following.sides import Peer, ask, at, url
from tests.support.oracle import NodeServer
from tests.support.peers import needs
from tests.support.waiting import wait_until

pytestmark = [pytest.mark.slow, pytest.mark.extended]


@pytest.fixture(scope="module")
def cluster(tmp_path_factory):
    with running_cluster(tmp_path_factory.mktemp("new"), shards=1, replicas=0, secured=False) as running:
        yield running


@pytest.fixture
def new(cluster, follow):
    follow(cluster.port, "--promote", "--force")
    ask(cluster.port, "FLUSHALL")
    return cluster.port


def logs_in(port, user, password):
    try:
        return ask(port, "PING", username=user, password=password)
    except redis.AuthenticationError:
        return False


@needs("valkey-9")
def test_a_user_that_is_not_copied_whole_stops_the_switch(new, follow):
    with Peer(name="valkey-9") as old:
        ask(
            old.port,
            "ACL SETUSER app on >one ~* +@all -module|load; ACL SETUSER tenant on >one ~\ufffd* +@all",
        )
        ask(new, "ACL SETUSER revoked on >one")
        said = follow(new, url(old.port), "--check", status=1)
        assert "keeps users that the source lacks: revoked" in said
        assert "[user:tenant]" in said
        assert "'app'" not in said
        assert "stops the cutover" in follow(new, url(old.port))
        wait_until(lambda: logs_in(new, "app", "one"))
        ask(old.port, "ACL SETUSER app resetpass >two")
        wait_until(lambda: logs_in(new, "app", "two"))
        assert not logs_in(new, "app", "one")
        assert not logs_in(new, "tenant", "one")
        assert "--accept user:tenant" in follow(new, "--finish", status=1)
        assert ask(old.port, "SET still 1")
        follow(new, "--finish", "--accept", "user:tenant", "--no-way-back")


@needs("redis-8.8")
def test_problems_are_accepted_one_by_one_and_named_types_stay_behind(new, follow):
    def pending(port):
        with redis.Redis(port=port) as client:
            rows = client.xpending_range("s", "g", "-", "+", 9)
        return [(row["message_id"], row["consumer"], row["times_delivered"]) for row in rows]

    with Peer(name="redis-8.8") as old:
        ask(old.port, "XADD s 1-1 a b; XADD s 1-2 a b; XGROUP CREATE s g 0; XREADGROUP GROUP g c STREAMS s >")
        ask(old.port, "XNACK s g FAIL IDS 1 1-1; INCREX n; ARSET early 3 x; SET over 1; SET restored 1")
        with pytest.raises(redis.ResponseError):  # it counts all the same
            ask(old.port, "TRIMSLOTS RANGES 1 0 0")
        ask(old.port, "ARLEN early")
        said = follow(new, url(old.port), "--accept", "command:arset", status=1)
        assert [line.split()[1] for line in said.splitlines() if line.startswith("problem [command")] == [
            "[command:arlen]:"
        ]
        start = (url(old.port), "--skip-types", "array")
        assert "left behind: 'early' (array" in follow(new, *start, "--force")
        ask(old.port, "XNACK s g SILENT IDS 1 1-2; INCREX n EX 900; ARINSERT late y; COPY late over REPLACE")
        with redis.Redis(port=old.port) as client:
            client.restore("restored", 0, client.dump("late"), replace=True)
        ask(old.port, "SET last 1")
        wait_until(lambda: ask(new, "GET last"))
        assert sorted(ask(new, "KEYS *")) == [b"last", b"n", b"s"]
        assert pending(new) == pending(old.port)
        assert '"full_syncs": 1' in ask(new, "FOLLOW STATUS").decode()
        assert "left behind: 'late' (array" in follow(new, "--finish")
        assert ask(old.port, "ROLE")[0] == b"master"  # the way back would delete the arrays


@needs("redis-8.8")
def test_follow_stops_at_an_unsupported_type_and_goes_on_when_it_is_run_again(new, follow):
    with Peer(name="redis-8.8") as old:
        ask(old.port, "SET kept 1; ARSET numbers 1 7; CONFIG RESETSTAT")
        assert "key b'numbers' in database 0: a sparse array" in follow(new, url(old.port), status=1)
        assert (ask(old.port, "INFO stats")["sync_full"], ask(new, "DBSIZE")) == (1, 0)

        ask(old.port, "DEL numbers")
        follow(new, url(old.port))
        assert ask(new, "KEYS *") == [b"kept"]


@needs("redis-8")
def test_no_way_back_is_opened_that_the_source_could_not_load(new):
    with Peer(name="redis-8") as old:
        ask(old.port, "SET kept 1")

        async def check():
            await require_loadable(*[await survey(Side((at(port),))) for port in (old.port, new)])

        trio.run(check)
        ask(new, "BF.ADD filter item")
        with pytest.raises(Failed, match="Bloom filters"):
            trio.run(check)


@needs("redis-8.8")
def test_a_restore_lists_the_keys_that_it_leaves_behind(new, tmp_path, capsys):
    file = tmp_path / "dump.rdb"
    with Peer(name="redis-8.8") as old:
        ask(old.port, "ARSET numbers 1 7 1.5 short a-longer-text; ARINSERT numbers x; SET kept 1")
        subprocess.run(["redis-cli", "-p", str(old.port), "--rdb", file], check=True, capture_output=True)
    words = ["restore", "--port", str(new), "--from", str(file)]
    assert main(words) == 1
    assert "--skip-types" in capsys.readouterr().err
    for more in (["--verify"], []):
        assert main([*words, *more, "--skip-types", "array"]) == 0
        assert "left behind: 'numbers' (array, database 0)" in capsys.readouterr().out
    assert ask(new, "KEYS *") == [b"kept"]


@needs("redis-8.8")
def test_a_vector_that_redis_does_not_replicate_is_warned_of_and_found(new, follow):
    with Peer(name="redis-8.8") as old:
        ask(old.port, "VADD v VALUES 2 1 0 a; VADD v VALUES 2 0.3 0.7 b")
        assert "does not replicate a VADD" in follow(new, url(old.port))
        ask(old.port, "VADD v VALUES 2 0 1 a")
        assert "'v' differs in the element 'a'" in follow(new, "--finish", status=1)
        ask(old.port, "VREM v a; VADD v VALUES 2 0 1 a")
        follow(new, "--finish", "--no-way-back")


@needs("redis-8")
@pytest.mark.parametrize("option", ["Q8", "NOQUANT", "BIN"])
def test_equal_vector_sets_compare_equal_and_attributes_count(option):
    with Peer(name="redis-8") as one, NodeServer() as other:

        async def compare():
            old, new = [await survey(Side((at(each.port),))) for each in (one, other)]
            return await differences(old, new, await choose(old, 5))

        for each in (one, other):
            ask(each.port, ";".join(f"VADD v VALUES 3 {n / 7} {n * n} -0.3 e{n} {option}" for n in range(50)))
        assert trio.run(compare) == []
        ask(other.port, 'VSETATTR v e7 {"a":1}')
        assert trio.run(compare) == ["key 'v' differs in the element 'e7'"]


def test_documents_differ_only_by_more_than_redisjson_rounds():
    # RedisJSON misses a last bit, and prints a packed float with fewer digits.
    same = {"0.10000000149011612": "0.1", "0.0999755859375": "0.1", "1": "1.0"}
    same["1767134364.2441125"] = "1767134364.2441123"
    different = {"1767134364.24411": "1767134364.24412", "3.0": "3.001", "0": "false", "1": '"1"'}
    different |= {"9007199254740993": "9007199254740992", "[1,2]": "[2,1]"}

    with NodeServer() as one, NodeServer() as other:

        async def compare():
            old, new = [await survey(Side((at(each.port),))) for each in (one, other)]
            return await differences(old, new, await choose(old, 5))

        for ours, theirs in [*same.items(), *different.items()]:
            ask(one.port, f'JSON.SET k $ {{"a":[{theirs}],"b":2}}')
            ask(other.port, f'JSON.SET k $ {{"b":2,"a":[{ours}]}}')
            assert trio.run(compare) == ([] if same.get(ours) == theirs else ["key 'k' differs"]), ours


def test_status_and_console_give_one_verdict(new, follow, tmp_path, capsys):
    def verdicts():
        views = trio.run(discover, at(new))[1]
        state = build_state({key: replace(view, extra=(b"", [], [])) for key, view in views.items()}, {})
        return (
            main(["status", "--port", str(new)]),
            state["level"],
            capsys.readouterr().out,
            state["headline"],
        )

    (tmp_path / "password").write_text("p@ss/w\n")
    with NodeServer() as old:
        ask(old.port, "CONFIG SET requirepass p@ss/w")
        follow(new, url(old.port), "--source-password-file", str(tmp_path / "password"))
        status, level, *texts = verdicts()
        assert (status, level) == (0, "good")
        assert all(f"Read-only: follows {at(old.port)}" in each for each in texts)
    wait_until(lambda: verdicts()[0] == 1)
    _, level, *texts = verdicts()
    assert level == "bad"
    assert all("is not in sync with its source" in each and "ms behind" in each for each in texts)


def test_a_mistyped_command_leaves_no_password_in_a_slow_log(cluster):
    for port in (cluster.port, cluster.router_port):
        ask(port, "CONFIG SET slowlog-log-slower-than 0")
        for line in (
            "FOLLOW STRAT h:1 PASSWORD hush",
            "FOLLOW redis://:hush@h",
            "FOLLOW START h:1 PASWORD hush",
        ):
            with pytest.raises(redis.ResponseError):
                ask(port, line)
        logged = str(ask(port, "SLOWLOG GET 100"))
        ask(port, "CONFIG SET slowlog-log-slower-than 10000")
        assert "hush" not in logged
