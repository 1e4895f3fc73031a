"""The views of data over HTTP, on a cluster with TLS, passwords, two shards, databases and a proxy."""

from __future__ import annotations

import json
import re
from collections.abc import Iterator
from pathlib import Path

import pytest
import redis

from client.ports import free_ports
from console.key_viewer import VIEWERS
from console.text import CELL_BYTES_MAX, text_of
from foundation.slots import slot_of
from tests.cluster.access import PASSWORD
from tests.cluster.local import LocalCluster, grapevine, running_cluster
from tests.console.visit import Page
from tests.support.waiting import wait_until

pytestmark = [pytest.mark.slow, pytest.mark.extended]

BINARY = bytes(range(256)) + "é\u202e".encode()
PREFIX_DATABASE = 5


@pytest.fixture(scope="module")
def running(tmp_path_factory: pytest.TempPathFactory) -> Iterator[tuple[LocalCluster, str]]:
    port = free_ports(3)[0]
    settings = (f"http-port={port}", "cluster-databases=3", "router-mode=proxy", "appendonly=no")
    with running_cluster(tmp_path_factory.mktemp("data"), shards=2, replicas=0, settings=settings) as cluster:
        yield cluster, f"http://127.0.0.1:{port + 2}"


@pytest.fixture
def cluster(running: tuple[LocalCluster, str]) -> LocalCluster:
    return running[0]


def database(cluster: LocalCluster, number: int) -> redis.Redis:
    return cluster.node(cluster.router_port, db=number, protocol=2)


@pytest.fixture
def client(cluster: LocalCluster) -> redis.Redis:
    found = database(cluster, 0)
    found.flushall()
    return found


def log_in(url: str, user: str = "", password: str = PASSWORD) -> Page:
    page = Page(url)
    page.ask("login", {"user": user, "password": password})
    page.state()
    return page


@pytest.fixture
def page(running: tuple[LocalCluster, str]) -> Page:
    return log_in(running[1])


def as_user(running: tuple[LocalCluster, str], name: str, rules: str) -> Page:
    cluster, url = running
    cluster.node(cluster.port).execute_command("ACL SETUSER", name, "reset", "on", ">word", *rules.split())
    for port in cluster.all_ports():
        wait_until(lambda port=port: name in cluster.node(port).acl_users(), "all members know the user")
    return log_in(url, name, "word")


def pages(page: Page, path: str, **arguments: object) -> list[dict]:
    found = [page.ask(path, arguments)]
    while found[-1]["next"]:
        found.append(page.ask(path, {**arguments, "at": found[-1]["next"]}))
    return found


def names(page: Page, **arguments: object) -> list[str]:
    return sorted(row["key"]["text"] for each in pages(page, "keys", **arguments) for row in each["keys"])


def test_keys_are_found_on_all_shards_in_pages(client: redis.Redis, page: Page) -> None:
    client.mset({f"user:{number}": "x" for number in range(300)})
    client.hset("user:hash", "a", "b")
    client.set("other", "x" * 5_000, ex=100)
    found = pages(page, "keys", pattern="user:*")
    rows = {row["key"]["text"]: row for each in found for row in each["keys"]}
    assert len(found) > 1
    assert len(rows) == 301
    assert all(row["shard"] == 1 + slot_of(name.encode()) // 8192 for name, row in rows.items())
    assert max(len(each["keys"]) for each in pages(page, "keys")) < 150
    assert names(page, type="hash") == ["user:hash"]
    assert names(page, pattern="other", type="hash") == names(page, pattern="nothing") == []
    (row,) = page.ask("keys", {"pattern": "other"})["keys"]
    assert row["type"] == "string"
    assert 90_000 < row["ttl_ms"] <= 100_000
    assert 5_000 <= row["bytes"] < 10_000


@pytest.mark.parametrize("number", [0, 2, PREFIX_DATABASE])
def test_any_bytes_can_be_found_read_and_changed_in_any_database(
    cluster: LocalCluster, client: redis.Redis, page: Page, number: int
) -> None:
    selected = database(cluster, number)
    for key in (BINARY, b"", b"\\xff"):
        selected.set(key, BINARY, ex=1_000)
    assert names(page, db=number) == sorted(map(text_of, (BINARY, b"", b"\\xff")))
    assert names(page, db=number, pattern="\\x00*") == [text_of(BINARY)]
    assert names(page, db=1) == []
    for key in names(page, db=number):
        shown = page.ask("key", {"key": key, "db": number})
        assert bytes.fromhex(shown["hex"]) == BINARY
        page.do(
            name="key", change="edit", key=key, db=number, old=shown["text"], value=shown["text"] + "\\x00"
        )
    assert selected.mget(BINARY, b"", b"\\xff") == [BINARY + b"\x00"] * 3
    assert selected.ttl(BINARY) > 900
    assert client.get(BINARY) == (None if number else BINARY + b"\x00")


def test_every_type_is_shown_whole_in_pages(client: redis.Redis, page: Page) -> None:
    items = [f"item{number:03}" for number in range(600)]
    fill = client.pipeline(transaction=False)
    fill.hset("hash", mapping=dict.fromkeys(items, "v")).sadd("set", *items).rpush("list", *items)
    fill.zadd("zset", {item: number for number, item in enumerate(items)}).set("string", "ab" * 20_000)
    fill.execute_command("JSON.SET", "ReJSON-RL", "$", json.dumps(items)).execute_command(
        "BF.ADD", "bloomfltr", 1
    )
    for number, item in enumerate(items[:120], 1):
        fill.xadd("stream", {"f": item}, f"{number}-0").execute_command(
            "VADD", "vectorset", "VALUES", 1, 1, item
        )
    fill.xgroup_create("stream", "workers", "0").xreadgroup("workers", "ada", {"stream": ">"}, 3).execute()
    shown = {kind: pages(page, "key", key=kind) for kind in VIEWERS}
    assert [each[0]["type"] for each in shown.values()] == list(VIEWERS)
    assert all(len(each) > 1 for kind, each in shown.items() if kind != "bloomfltr")

    def column(kind: str, name: str) -> list[str]:
        return [row[name]["text"] for each in shown[kind] for row in each["rows"]]

    assert sorted(column("hash", "item")) == sorted(column("set", "item")) == items
    assert column("list", "value") == column("zset", "item") == items
    assert column("ReJSON-RL", "value") == [f'"{item}"' for item in items]
    assert column("vectorset", "item") == items[:120]
    assert column("stream", "item") == [f"{number}-0" for number in range(120, 0, -1)]
    assert "".join(each["text"] for each in shown["string"]) == "ab" * 20_000
    assert ["Number of items inserted", "1"] in shown["bloomfltr"][0]["facts"]
    (group,) = shown["stream"][0]["groups"]
    assert (group["name"], group["pending"], group["lag"]) == ("workers", 3, 117)
    assert group["consumers"][0]["name"] == "ada"
    for kind in ("hash", "set"):
        for match, count in (("item59?", 10), ("item007", 1), ("none", 0)):
            assert sum(len(each["rows"]) for each in pages(page, "key", key=kind, match=match)) == count


def test_a_json_document_opens_level_by_level(client: redis.Redis, page: Page) -> None:
    odd = 'a"]\\,\n é'
    document = {odd: {"n": 12345678901234567891, "s": 'x",]', "e": []}, "big": "x" * 20_000, "t": True}
    client.execute_command("JSON.SET", "doc", "$", json.dumps(document))
    client.execute_command("JSON.SET", "wide", "$", json.dumps({f"m{each}": each for each in range(10_001)}))
    branch, big, flag = page.ask("key", {"key": "doc"})["rows"]
    assert (branch["kind"], big["value"], flag["value"]["text"]) == ("object", None, "true")
    number, text, empty = page.ask("key", {"key": "doc", "path": branch["path"]})["rows"]
    assert (number["value"]["text"], empty["kind"]) == ("12345678901234567891", "array")
    page.do(name="key", change="edit", key="doc", item=text["path"], old=text["value"]["text"], value="[1]")
    document[odd]["s"] = [1]
    assert json.loads(client.execute_command("JSON.GET", "doc")) == document
    assert page.ask("key", {"key": "wide"})["unlisted"]
    assert page.ask("key", {"key": "wide", "match": "m77"})["rows"][0]["value"]["text"] == "77"


def test_backslashes_are_shown_and_typed_as_they_are(client: redis.Redis, page: Page) -> None:
    name, text = r"App\Models\User:1", r'"C:\\temp \"a\"\n"'
    client.execute_command("JSON.SET", name, "$", f"[{text}]")
    client.hset("hash", name, text)
    assert names(page, pattern=name) == names(page, pattern=r"App\M*") == [name]
    (field,) = page.ask("key", {"key": "hash", "match": name})["rows"]
    (leaf,) = page.ask("key", {"key": name})["rows"]
    assert (field["item"]["text"], field["value"]["text"], leaf["value"]["text"]) == (name, text, text)

    page.do(name="key", change="edit", key=name, item=leaf["path"], old=text, value=r'"\\host\n"')
    assert json.loads(client.execute_command("JSON.GET", name)) == ["\\host\n"]

    client.client_setname(name)
    wait_until(lambda: name in [each["name"] for each in page.ask("clients")["clients"]], "it is listed")


@pytest.mark.parametrize(
    ("name", "others"),
    [
        ("cart[1]", ["cart1"]),
        ("cart[]", []),
        ("a[", []),
        (r"\\host\c", [r"\host\c"]),
        (r"a\*", ["a*"]),
        (r"a\x41", ["aA"]),
    ],
)
def test_an_exact_name_finds_its_key_first(
    client: redis.Redis, page: Page, name: str, others: list[str]
) -> None:
    client.mset(dict.fromkeys([name, *others], 1))
    client.hset("hash", mapping=dict.fromkeys([name, *others], 1))
    client.sadd("set", name, *others)
    wanted = [text_of(each.encode()) for each in (name, *others)]
    typed = wanted[0]
    assert page.ask("keys", {"pattern": typed})["keys"][0]["key"]["text"] == typed
    assert names(page, pattern=name) == sorted(wanted)
    for key in ("hash", "set"):
        rows = [row for each in pages(page, "key", key=key, match=name) for row in each["rows"]]
        assert sorted(row["item"]["text"] for row in rows) == sorted(wanted)

    deletion = {"name": "deletion", "pattern": name, "typed": "delete", "sure": True}
    assert "is the name of a key" in page.ask("act", deletion, status=409)["error"]
    assert client.exists(name, *others) == len(wanted)


@pytest.mark.parametrize("number", [0, PREFIX_DATABASE])
@pytest.mark.usefixtures("client")
def test_a_dialog_names_the_ttl_that_the_key_gets(
    running: tuple[LocalCluster, str], page: Page, number: int
) -> None:
    selected = database(running[0], number)
    edit, remove = (
        {"change": "edit", "item": "f", "old": "1", "value": "2"},
        {"change": "remove", "item": "f"},
    )
    persist = {"change": "expire", "seconds": ""}
    cases = [  # the key, its TTL from before the namespaces, the change, and its TTL afterwards
        ("rule:1", None, edit, 300), ("rule:2", None, remove, 300), ("rule:3", 9_000, edit, 600),
        ("rule:4", 500, persist, 300), ("rule:5", None, persist, None),
        ("rule:6", None, {"change": "expire", "seconds": "9000"}, 600),
        ("rule:7", None, {"change": "expire", "seconds": "450"}, 450),
        ("rule:max:1", None, edit, 200), ("rule:free:1", None, edit, None), ("other", 500, persist, None),
    ]  # fmt: skip
    for key, ttl_s, _, _ in cases:
        selected.hset(key, mapping={"f": 1, "g": 1})
        if ttl_s:
            selected.expire(key, ttl_s)
    rules = {
        "rule": "rule: DEFAULT-TTL 300 MAX-TTL 600",
        "max": "rule:max: MAX-TTL 200",
        "free": "rule:free:",
    }

    try:
        for name, rule in rules.items():
            selected.execute_command("NAMESPACE", "SET", name, "DB", number, "PREFIX", *rule.split())
        for key, _, change, ttl_s in cases:
            action = {"name": "key", "key": key, "db": number, **change}
            promised = re.findall(r"deleted in (\d+) seconds", page.ask("act", action)["ask"])
            assert ("expires in" in page.do(**action)) == bool(ttl_s), key
            assert promised == [str(ttl_s)] * bool(ttl_s), key
            assert selected.ttl(key) == (pytest.approx(ttl_s, abs=30) if ttl_s else -1), key

        limited = as_user(running, "limited", "~* +@all -namespace")
        asked = limited.ask("act", {"name": "key", "key": "rule:1", "db": number, **persist})["ask"]
        assert "can give it a TTL" in asked
    finally:
        for name in rules:
            selected.execute_command("NAMESPACE", "DEL", name)


def test_no_way_defines_a_prefix_that_is_a_pattern(cluster: LocalCluster, page: Page, tmp_path: Path) -> None:
    (tmp_path / "redis.conf").write_text("namespace a PREFIX sess:*\n")
    refusals = [
        page.ask("act", {"name": "namespace", "namespace": "a", "prefix": "sess:*"}, status=409)["error"],
        page.ask("run", {"line": "namespace set a prefix sess:*"}, status=409)["error"],
    ]
    for words in (
        ("namespace", "set", "a", "--prefix", "sess:*", "--port", str(cluster.port)),
        (
            "up",
            "--dir",
            str(tmp_path / "new"),
            "--port",
            str(free_ports(7)[0]),
            "--set",
            "namespace=a PREFIX sess:*",
        ),
        (
            "up",
            "--dir",
            str(tmp_path / "new"),
            "--port",
            str(free_ports(7)[0]),
            "--config",
            str(tmp_path / "redis.conf"),
        ),
        ("restart", "--dir", str(cluster.directory), "--set", "namespace=a PREFIX sess:*"),
    ):
        done = grapevine(*words, "--dry-run")
        assert done.returncode, words
        refusals.append(" ".join(done.stderr.split()))
    assert [each for each in refusals if 'write "sess:"' not in each] == []


def test_large_values_stay_on_the_node(cluster: LocalCluster, client: redis.Redis, page: Page) -> None:
    large = b"x" * 5_000_000
    client.set("string", large)
    client.hset("hash", mapping={"large": large, "small": "v"})
    client.rpush("list", large)
    client.rpush("mixed", *["x"] * 49, large, *["x"] * 5_000)
    client.set(b"k" * (CELL_BYTES_MAX + 1), "v")

    def sent_bytes() -> int:
        return sum(cluster.node(port).info("stats")["total_net_output_bytes"] for port in cluster.ports)

    before = sent_bytes()
    assert not page.ask("key", {"key": "string", "at": 4_000_000})["whole"]
    rows = page.ask("key", {"key": "hash"})["rows"]
    assert [(row["value"]["bytes"], row["value"]["whole"]) for row in rows] == [(5_000_000, False), (1, True)]
    assert "on average" in page.ask("key", {"key": "list"})["refused"]
    assert sent_bytes() - before < 500_000
    assert "more than 4.0 MB" in page.ask("key", {"key": "mixed", "at": 49})["refused"]
    assert [row["key"]["whole"] for row in page.ask("keys", {"pattern": "kk*"})["keys"]] == [False]


EDITS = {
    "string": (("SET", "k", "1"), "", ("GET", "k"), b"2"),
    "hash": (("HSET", "k", "f", "1"), "f", ("HGET", "k", "f"), b"2"),
    "list": (("RPUSH", "k", "0", "1"), "1", ("LINDEX", "k", 1), b"2"),
    "zset": (("ZADD", "k", "1", "m"), "m", ("ZSCORE", "k", "m"), 2.0),
    "json": (("JSON.SET", "k", "$", "[1]"), "$[0]", ("JSON.GET", "k"), b"[2]"),
}


@pytest.mark.parametrize("kind", EDITS)
def test_an_edit_needs_confirmation_and_the_value_that_was_shown(
    client: redis.Redis, page: Page, kind: str
) -> None:
    create, item, read, expected = EDITS[kind]
    client.execute_command(*create)
    client.expire("k", 1_000)
    before = client.dump("k")
    edit = {"name": "key", "change": "edit", "key": "k", "item": item, "old": "1", "value": "2"}
    assert "changes from\n\n1\n\nto\n\n2" in page.ask("act", edit)["ask"]
    assert "no longer" in page.ask("act", {**edit, "old": "0", "sure": True}, status=409)["error"]
    assert "no longer" in page.ask("act", {**edit, "type": "set", "sure": True}, status=409)["error"]
    page.ask("act", {**edit, "sure": True}, status=403, **{"X-Token": "stale"})
    assert client.dump("k") == before
    page.do(**edit)
    assert client.execute_command(*read) == expected
    assert client.ttl("k") > 900
    client.delete("k")
    page.ask("act", {**edit, "sure": True}, status=404)
    assert not client.exists("k")


def test_ttls_are_set_and_items_and_keys_are_deleted(client: redis.Redis, page: Page) -> None:
    for item, create, count in (
        ("a", "HSET k a 1 b 2", "HLEN"),
        ("a", "SADD k a b", "SCARD"),
        ("a", "ZADD k 1 a 2 b", "ZCARD"),
        ("1-1", "XADD k 1-1 a b;XADD k 2-1 a b", "XLEN"),
        ("a", "VADD k VALUES 1 1 a;VADD k VALUES 1 1 b", "VCARD"),
    ):
        for line in create.split(";"):
            client.execute_command(*line.split())
        page.do(name="key", change="remove", key="k", item=item)
        assert client.execute_command(count, "k") == 1
        page.do(name="key", change="expire", key="k", seconds="500")
        assert 400 < client.ttl("k") <= 500
        page.do(name="key", change="expire", key="k", seconds="")
        assert client.ttl("k") == -1
        assert page.do(name="key", change="delete", key="k") == "k is deleted."
        assert not client.exists("k")


def test_bad_input_gets_a_reason_and_changes_nothing(client: redis.Redis, page: Page) -> None:
    client.zadd("z", {"m": 1})
    client.execute_command("JSON.SET", "doc", "$", "{}")
    change = {"name": "key", "key": "z", "sure": True}
    for path, arguments, status, reason in (
        ("key", {}, 400, "key is missing"),
        ("key", {"key": "\ud800"}, 400, "surrogate"),
        ("key", {"key": "z", "at": "-1"}, 400, "whole number"),
        ("key", {"key": "z", "db": 99}, 409, "out of range"),
        ("key", {"key": "doc", "path": "$..*"}, 400, "names and indexes"),
        ("keys", {"db": [1]}, 400, "whole number"),
        ("keys", {"at": "gone/0"}, 409, "search again"),
        ("keys", {"pattern": "*" * 2_000}, 400, "at most"),
        ("query", {"index": "none"}, 409, "none"),
        ("query", {"index": "none", "vector": "x"}, 400, "FLOAT32"),
        ("act", {**change, "change": "expire", "seconds": "0"}, 409, "at least 1"),
        ("act", {**change, "change": "expire", "seconds": "-5"}, 400, "whole number"),
        ("act", {**change, "change": "edit", "item": "m", "old": "1", "value": "x"}, 409, "float"),
        ("act", {**change, "change": "rename"}, 409, "no change"),
    ):
        assert reason in page.ask(path, arguments, status=status)["error"], arguments
    assert (client.zscore("z", "m"), client.ttl("z")) == (1, -1)


def test_a_key_is_followed_while_its_slot_moves(
    cluster: LocalCluster, client: redis.Redis, page: Page
) -> None:
    source, target = (cluster.node(each.port) for each in cluster.primaries())
    source_id, target_id = (each.execute_command("CLUSTER", "MYID") for each in (source, target))
    slot = slot_of(b"b")
    target.execute_command("CLUSTER", "SETSLOT", slot, "IMPORTING", source_id)
    source.execute_command("CLUSTER", "SETSLOT", slot, "MIGRATING", target_id)
    try:
        client.hset("b", "f", "1")
        page.do(name="key", change="edit", key="b", item="f", old="1", value="2")
        assert page.ask("key", {"key": "b"})["rows"][0]["value"]["text"] == "2"
        assert names(page) == ["b"]
        page.do(name="key", change="delete", key="b")
    finally:
        for each in (source, target):
            each.execute_command("CLUSTER", "SETSLOT", slot, "STABLE")


def test_a_user_reaches_only_its_keys_and_databases(
    running: tuple[LocalCluster, str], client: redis.Redis
) -> None:
    cluster = running[0]
    for number in (0, 1, 2, PREFIX_DATABASE, PREFIX_DATABASE + 1):
        database(cluster, number).mset({"shop:1": "mine", "news:1": "readable", "bank:1": "secret"})
    rules = f"~shop:* %R~news:* ~{{db5}}:shop:* +@all -acl -latency db=1,{PREFIX_DATABASE}"
    shop = as_user(running, "shop", rules)
    assert names(shop, db=1) == ["news:1", "shop:1"]
    assert shop.ask("keys", {"db": 1})["omitted"] == 1
    assert names(shop, db=PREFIX_DATABASE) == ["shop:1"]
    assert shop.ask("key", {"key": "news:1", "db": 1})["text"] == "readable"
    delete = {"name": "key", "change": "delete", "sure": True}
    shop.ask("key", {"key": "bank:1", "db": 1}, status=403)
    shop.ask("act", {**delete, "key": "news:1", "db": 1}, status=403)
    for number in (0, 2, PREFIX_DATABASE + 1):
        shop.ask("keys", {"db": number}, status=403)
        shop.ask("key", {"key": "shop:1", "db": number}, status=403)
        shop.ask("act", {**delete, "key": "shop:1", "db": number}, status=403)
    shop.ask("users", status=403)
    shop.ask("survey", {"db": 1})
    wait_until(lambda: shop.state()["survey"]["done"], "the analysis ends")
    assert {each["prefix"] for each in shop.state()["survey"]["prefixes"]} == {"shop:", "news:"}
    shop.do(name="key", change="delete", key="shop:1", db=1)
    assert sorted(database(cluster, 1).keys()) == [b"bank:1", b"news:1"]
    assert client.exists("shop:1")
    assert "'type'" in as_user(running, "blind", "~* +@all -type").ask("keys", {}, status=403)["error"]


def test_users_and_refusals_are_listed_without_secrets(running: tuple[LocalCluster, str], page: Page) -> None:
    as_user(running, "ada", "~a:* +@all").ask("key", {"key": "forbidden"}, status=403)
    with pytest.raises(redis.AuthenticationError):
        running[0].node(running[0].port).auth("x", "a-password-as-the-name")
    found = page.ask("users")
    (ada,) = (each for each in found["users"] if each["name"] == "ada")
    assert (ada["on"], ada["passwords"], ada["rules"]) == (True, 1, "~a:* resetchannels +@all")
    refusals = [(each["user"], each["reason"], each["object"]) for each in found["refusals"]]
    assert {("ada", "key", "forbidden"), ("(unknown)", "auth", "AUTH")} <= set(refusals)
    assert not re.search(r"[0-9a-f]{64}|a-password|password-of", json.dumps(found))


def test_indexes_are_described_and_queried(
    running: tuple[LocalCluster, str], client: redis.Redis, page: Page
) -> None:
    schema = "price NUMERIC v VECTOR FLAT 6 TYPE FLOAT32 DIM 1 DISTANCE_METRIC L2"
    client.execute_command(*f"FT.CREATE items PREFIX 1 item: SCHEMA {schema}".split())
    for number in range(30):
        client.hset(f"item:{number}", "price", number)
    client.hset("item:7", "v", b"\x00\x00\x80\x3f")
    found = pages(page, "query", index="items", query="@price:[5 +inf]")
    assert [(each["total"], len(each["rows"])) for each in found] == [(25, 20), (25, 5)]
    (row,) = page.ask("query", {"index": "items", "query": "*=>[KNN 1 @v $vector]", "vector": "1"})["rows"]
    assert (row["key"]["text"], row["fields"]) == ("item:7", [["price", "7"]])
    page.ask("query", {"index": "items", "query": "@price:["}, status=409)
    client.hset("item:bad", "price", "much")  # after the backfill, which would count it a second time
    (index,) = page.ask("indexes")["indexes"]
    assert (index["keys"], index["failures"], index["backfill"], index["prefixes"]) == (30, 1, 1, ["item:"])
    assert [(each["name"], each["type"]) for each in index["fields"]] == [
        ("price", "NUMERIC"),
        ("v", "VECTOR"),
    ]
    assert index["bytes"] > 0
    outsider = as_user(running, "outsider", "~other:* +@all")
    assert outsider.ask("indexes")["indexes"] == []
    outsider.ask("query", {"index": "items"}, status=403)

    whole = running[0].node(running[0].proxy_port, db=3)
    whole.execute_command("FT.CREATE", "items", "SCHEMA", "price", "NUMERIC")
    whole.hset("own", "price", 1)
    (row,) = page.ask("query", {"index": "items", "db": 3})["rows"]
    assert (row["key"]["text"], page.ask("indexes?db=3")["indexes"][0]["keys"]) == ("own", 1)


@pytest.mark.parametrize("number", [0, 2, PREFIX_DATABASE])
@pytest.mark.usefixtures("client")
def test_every_way_to_a_quota_tells_how_many_keys_are_above_it(
    cluster: LocalCluster, page: Page, number: int
) -> None:
    database(cluster, number).mset({f"cart:{each}": "x" * 10_000 for each in range(200)})
    form = {"name": "namespace", "namespace": "carts", "prefix": "cart:", "db": number, "maxmemory": "100kb"}
    line = f"namespace set carts db {number} prefix cart: maxmemory 100kb"
    words = (
        f"namespace set carts --db {number} --prefix cart: --maxmemory 100kb --dry-run --port {cluster.port}"
    )
    done = grapevine(*words.split())
    kept = 10 * (1 if number == PREFIX_DATABASE else cluster.shards)
    for text in (
        page.ask("act", form)["ask"],
        page.ask("run", {"line": line})["ask"],
        done.stdout + done.stderr,
    ):
        assert int(re.search(r"(\d+) keys above", text)[1]) == pytest.approx(200 - kept, abs=2), text


def test_a_prefix_leads_to_exactly_its_keys(client: redis.Redis, page: Page) -> None:
    client.mset({b"a*\xff[:1": "x" * 900, b"a*\xff[:2": "x", b"ab\xff[:1": "x"})
    page.ask("survey", {})
    wait_until(lambda: page.state()["survey"]["done"], "the analysis ends")
    first = page.state()["survey"]["prefixes"][0]
    assert (first["keys"], first["bytes"] > 900) == (2, True)
    assert names(page, pattern=first["pattern"]) == ["a*\\xff[:1", "a*\\xff[:2"]


def test_a_proxy_shows_its_requests_and_the_total_counts_them_once(client: redis.Redis, page: Page) -> None:
    def busy() -> dict | None:
        for _ in range(200):
            client.get("a")
        state = page.state()
        rates = {each["role"]: each["requests_s"] for each in state["members"] if each["requests_s"]}
        return {**rates, "total": state["totals"]["requests_s"]} if rates.get("router", 0) > 100 else None

    wait_until(lambda: page.member(role="router")["requests_s"] == 0, "its own polls do not count")
    rates = wait_until(busy, "the router has a rate")
    assert rates["total"] == pytest.approx(rates["router"], rel=0.3)


def test_the_history_is_there_before_a_page_opens(running: tuple[LocalCluster, str], page: Page) -> None:
    def recorded() -> dict | None:
        found = page.ask("history")
        return found if any(each is not None for each in found["series"]["requests_s"]) else None

    found = wait_until(recorded, "two polls", within_s=40, describe=lambda: page.ask("history"))
    assert found["trouble"] == ""
    assert [name for _, name in found["shards"]] == ["shard 1", "shard 2"]
    shard = page.ask(f"history?shard={found['shards'][0][0]}")
    assert 0 < shard["series"]["account_process"][-1] < found["series"]["account_process"][-1]
    limited = as_user(running, "limited", "+@all -latency").ask("history")["series"]
    assert set(limited["requests_s"]) == {None}
    assert limited["account_process"][-1] > 0
    Page(page.url).ask("history", status=401)


@pytest.mark.long
def test_a_replication_group_shows_its_databases(tmp_path: Path) -> None:
    port = free_ports(10)[0]
    ports = {"port": port, "router-port": port + 2, "primary-port": port + 3, "reader-port": port + 4}
    options = [f"--{name}={value}" for name, value in (ports | {"sentinel-port": port + 5}).items()]
    try:
        started = grapevine(
            "up", "--detach", "--fork", "--cluster-mode=disabled", f"--dir={tmp_path}",
            f"--set=http-port={port + 6}", *options,
        )  # fmt: skip
        assert started.returncode == 0, started.stdout + started.stderr
        page = Page(f"http://127.0.0.1:{port + 8}")
        page.state()
        with redis.Redis(port=port + 3, db=9) as client:
            client.rpush("jobs", "a")
            assert (names(page, db=9), names(page)) == (["jobs"], [])
            page.do(name="key", change="edit", key="jobs", db=9, item="0", old="a", value="b")
            assert client.lrange("jobs", 0, -1) == [b"b"]
        assert page.ask("indexes?db=9")["indexes"] == []
        assert [each["name"] for each in page.ask("users")["users"]] == ["default", "grapevine-member"]
        wait_until(lambda: page.ask("history")["shards"], "the history has begun")
    finally:
        grapevine("down", "--dir", str(tmp_path))
