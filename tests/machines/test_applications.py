"""The recipes for plain clients, word for word: through a lost machine, and to three machines and back."""

import json
import re
import shutil
from contextlib import ExitStack

import pytest

from chaos.hosts import HUB
from deploy.local.access.certificates import make_certificates
from tests.cluster.local import kill_leftovers
from tests.machines.machine import STAND_IN
from tests.machines.recipes import PAGES, blocks, cluster_file, listing
from tests.support.waiting import wait_until

pytestmark = pytest.mark.machines

PASSWORD = "OLD-PASSWORD"
LOCAL_URL = f"redis://:{PASSWORD}@127.0.0.1:6379"
CA = "--cacert cluster/tls/ca.crt"
APPLY = "grapevine apply --yes"
# Twice the targets, because all hosts share the test machine's processors.
LOSS_S = 16
MOVE_S = 4
WITHOUT_UNIT = {"runuser -u redis -- ": "", "/var/lib/grapevine-drop-in": ".cluster"}


def longest_pause_s(report):
    return max(report["pauses_s"].values())


def describe(station, page, heading):
    (station.home / "password").write_text(PASSWORD)
    station.describe(cluster_file(page, heading))


def cli_on(station, number, words):
    command = f"ssh root@10.0.0.{number} REDISCLI_AUTH={PASSWORD} redis-cli {words}"
    return station.run(command, check=False, quiet=True)


def primary_of(station, hosts):
    members = json.loads(station.run("grapevine status --json", quiet=True))["members"]
    (address,) = (each["address"] for each in members if each["role"] == "primary")
    return next(each for each in hosts.values() if address.startswith(f"{each.address}:"))


def test_applications_outlive_the_machine_of_the_primary(site):
    if shutil.which("haproxy") is None:
        pytest.skip("haproxy is not on PATH")
    station, hosts = site
    describe(station, "several-machines", "A router beside each application")
    station.describe(listing("one-address", "toml"))
    station.run(f"{APPLY}\nexport REDISCLI_AUTH={PASSWORD}\n")
    for language in ("hosts", "python", "haproxy"):
        (station.home / f"page.{language}").write_text(listing("one-address", language))

    assert "grapevine_is_voter:0" in cli_on(station, 4, "info cluster local")
    assert "NOAUTH" in station.run("ssh root@10.0.0.4 redis-cli get a")
    assert "PONG" not in station.run("redis-cli -h 10.0.0.4 ping", check=False)
    wait_until(lambda: "machine? yes" in station.run("grapevine status", check=False), within_s=60)

    with ExitStack() as stack:
        station.namespace = 4
        beside = stack.enter_context(station.application(LOCAL_URL))
        station.namespace = HUB
        stack.enter_context(station.serving("haproxy -d -n 100 -f page.haproxy", "polling mechanism"))
        url = f"rediss://:{PASSWORD}@127.0.0.1:6379?ssl_cert_reqs=none"
        balanced = stack.enter_context(station.application(url))  # it has a connection to each router

        primary_of(station, hosts).power_off()
        assert longest_pause_s(beside()) < LOSS_S
        assert longest_pause_s(balanced()) < LOSS_S
    station.run("unshare --mount sh -c 'mount --bind page.hosts /etc/hosts && python page.python'")


def test_application_hosts_that_are_off_block_nothing(site):
    station, hosts = site
    describe(station, "several-machines", "A router beside each application")
    station.describe(parameters={"sentinel-port": 26379})
    station.run(APPLY)
    station.describe(app_hosts=["10.0.0.4", "10.0.0.5"])
    station.run(APPLY)
    assert cli_on(station, 5, "set a 1") == "OK\n"
    question = "sentinel get-master-addr-by-name mymaster"
    assert "10.0.0." in station.run(f"redis-cli -h 10.0.0.3 -p 26379 --tls {CA} {question}")
    station.run(f"export REDISCLI_AUTH={PASSWORD}\n")

    # The commands do not wait for gossip to declare the host dead.
    hosts[5].power_off()
    station.describe(parameters={"hz": 7})
    restarted = station.run(APPLY)
    assert "10.0.0.5 is off, so it is skipped" in restarted
    assert "10.0.0.4:6379 restarted" in restarted
    assert "6 of 7 processes have restarted" in restarted
    hosts[4].power_off()
    station.succeeds(
        f"redis-cli -h 10.0.0.3 --tls {CA} acl setuser late on '>secret' '~*' +@all &\n"
        "grapevine config set maxmemory 99mb & setting=$!\n"
        "grapevine scale --shards 1 --replicas 1; wait $setting; wait"
    )

    lost = primary_of(station, hosts)
    lost.power_off()
    write = f"redis-cli -h 10.0.0.3 --tls {CA} set a 2"
    wait_until(lambda: station.run(write, check=False) == "OK\n", within_s=60)
    lost.boot()
    hosts[4].boot()
    wait_until(lambda: cli_on(station, 4, "--user late --pass secret get a").endswith("2\n"), within_s=60)
    assert str(99 << 20) in cli_on(station, 4, "grapevine config used maxmemory")

    station.describe(app_hosts=None)
    station.run(APPLY)
    assert not re.search(r"10\.0\.0\.[45]", station.run("grapevine status"))


@pytest.mark.parametrize("has_password", [True, False])
def test_from_one_machine_to_three_and_back(site, request, has_password):
    station, _ = site
    station.namespace = 4
    request.addfinalizer(lambda: kill_leftovers(station.home / ".cluster"))
    lines = [
        "bind 127.0.0.1 -::1",
        "port 6379",
        "protected-mode yes",
        f"requirepass {PASSWORD}" * has_password,
        "namespace jobs PREFIX jobs: EVICT no",
        "maxmemory 200mb",
        "user shop on >secret ~* +@all",
    ]
    (station.home / "redis.conf").write_text("\n".join(lines))
    station.succeeds(
        "grapevine up --drop-in --config redis.conf --detach",
        f"export REDISCLI_AUTH={PASSWORD}\n" * has_password,
        "redis-cli config set notify-keyspace-events Ex; redis-cli namespace set made PREFIX made:",
        """redis-cli -n 3 eval "for i = 1, 30000 do redis.call('set', i, i) end" 0""",
    )

    def switch(block, user):
        ask()
        station.run(block)
        report = ask()
        assert report["lost"] == 0
        assert report["pauses_s"]["producer"] < MOVE_S
        assert cli_on(station, 4, f"--no-auth-warning --user {user} --pass secret -n 3 dbsize") == "30000\n"

    describe(station, "three-machines", "Copy")
    (prepare,) = blocks("three-machines", "Prepare", WITHOUT_UNIT)
    if has_password:
        station.run(f"export GRAPEVINE_SOURCE_AUTH={PASSWORD}\n")
    else:
        station.describe(password_file=None)
        prepare = f"{prepare.strip()} --set 'client-allow=10.0.0.1 10.0.0.2 10.0.0.3' --set protected-mode=no"

    with station.application(LOCAL_URL if has_password else "redis://127.0.0.1:6379") as ask:
        station.run(prepare)
        ask()
        copied = station.run(*blocks("three-machines", "Copy"))
        station.run(re.search(r"grapevine config set[^\[\n]*maxmemory[^\[\n]*", copied)[0])
        assert "configuration are not copied (jobs)" in copied
        station.succeeds("redis-cli namespace set jobs PREFIX jobs: EVICT no")

        (forth,) = blocks("three-machines", "Cut over")
        if not has_password:
            assert "would be locked out" in station.run(forth, check=False)
            station.run(*blocks("three-machines", "Without a password"))
        for place in ("4 -p 6379", "4 -p 7000", "1 -p 6380 --tls --insecure", "1 -p 7000 --tls --insecure"):
            assert "PONG" in station.run(f"redis-cli -h 10.0.0.{place} ping")
            assert "PONG" not in station.run(
                f"ssh root@10.0.0.5 redis-cli -h 10.0.0.{place} ping", check=False
            )

        switch(forth, "shop")
        assert {"jobs", "made"} < set(station.run("grapevine namespace list -f cluster.toml").split())
        assert {str(200 << 20), "xE"} < set(
            cli_on(station, 4, "config get maxmemory notify-keyspace-events").split()
        )
        station.succeeds("redis-cli acl setuser late on '>secret' '~*' +@all")

        copy_back, back, old_port = blocks("three-machines", "Roll back")
        station.run(copy_back)
        if has_password:
            station.succeeds("redis-cli acl setuser default '>NEW'")
            assert "would be locked out" in station.run(back, check=False)
            station.succeeds("redis-cli -p 6390 acl setuser default '>NEW'; redis-cli -p 6390 config rewrite")
        switch(back, "late")
        station.run(old_port)
        if has_password:
            assert station.run("REDISCLI_AUTH=NEW redis-cli ping") == "PONG\n"
        assert ask()["lost"] == 0
        assert "refused" in station.run("redis-cli -h 10.0.0.4 ping", check=False)


def test_a_further_router_that_still_has_the_old_address_is_not_an_applications(station):
    station.run("ip addr add 10.0.0.1/24 dev br0")
    station.run("grapevine up --drop-in --detach --routers 2 --set 'bind=127.0.0.1 10.0.0.1'")
    assert "all 4 processes" in station.run("grapevine restart --set cluster-announce-ip=10.0.0.1")


def test_up_and_status_warn_about_a_remote_node(station):
    warning = "nodes on several machines (10.0.0.1, 10.0.0.2)"
    up = "grapevine up --drop-in --detach --set bind=10.0.0.1 --set member-bind=10.0.0.1"
    station.run("ip addr add 10.0.0.1/24 dev br0; ip addr add 10.0.0.2/24 dev br0")
    assert "several machines" not in station.run(f"{up}; grapevine status")

    node = "grapevine node --cluster --bind 10.0.0.2 --port 7100 --dir remote --join 10.0.0.1:7000"
    node += " --set gossip-key-file=.cluster/tls/gossip.keys"
    with station.serving(node, "ready"):
        wait_until(lambda: warning in station.run("grapevine status", check=False), within_s=60)
        assert warning in station.run(f"grapevine down; {up}")


def way_back_with_socket_and_tls():
    """Its blocks, with the changes that the page's table asks for."""
    found = blocks("three-machines", "Roll back")
    page = (PAGES / "three-machines.md").read_text()
    for old, new in re.findall(r"^\| (?:either|a socket|TLS) \| `(.*)` \| `(.*)` \|$", page, re.MULTILINE):
        found = [each.replace(old, new) for each in found]
    return found


def test_an_application_keeps_its_socket_and_its_tls_port(site, request):
    station, hosts = site
    station.namespace = 4
    request.addfinalizer(lambda: kill_leftovers(station.home / ".cluster"))
    make_certificates(station.home / "own", [])

    # The workstation shares only the network with the old host, so it has another path to the socket.
    path = "/run/redis/redis.sock"
    from_outside = f"{hosts[4].root}{path}"
    lines = [
        "port 6379", "tls-port 6443", "tls-cert-file node.crt", "tls-key-file node.key",
        "tls-ca-cert-file ca.crt", f"unixsocket {from_outside}", "unixsocketperm 770",
        f"requirepass {PASSWORD}",
    ]  # fmt: skip
    (station.home / "redis.conf").write_text("\n".join(lines))
    (station.home / "inside.conf").write_text("\n".join(lines).replace(from_outside, path))
    station.run(
        "cp own/tls/{ca.crt,node.*} .; ssh root@10.0.0.4 install -d -o daemon -g daemon /run/redis\n"
        "grapevine up --drop-in --config redis.conf --detach"
    )
    tls = "ssl_ca_certs=ca.crt&ssl_certfile=node.crt&ssl_keyfile=node.key"
    urls = (LOCAL_URL, f"unix://:{PASSWORD}@{from_outside}", f"rediss://:{PASSWORD}@localhost:6443?{tls}")

    def switch(block):
        for ask in asks:
            ask()
        station.run(block)
        for report in [ask() for ask in asks]:
            assert report["lost"] == 0
            assert report["pauses_s"]["producer"] < MOVE_S

    with ExitStack() as stack:
        asks = [stack.enter_context(station.application(url)) for url in urls]
        station.run(f"export REDISCLI_AUTH={PASSWORD} GRAPEVINE_SOURCE_AUTH={PASSWORD}\n")
        station.succeeds(*blocks("three-machines", "Prepare", WITHOUT_UNIT))
        describe(station, "three-machines", "Copy")
        station.describe(source=None, app_hosts=None)
        station.succeeds(APPLY, *blocks("three-machines", "With a Unix socket or TLS"))

        describe(station, "three-machines", "Copy")
        station.describe(
            cluster_file("three-machines", "With a Unix socket or TLS").replace("redis.conf", "inside.conf")
        )
        station.run(f"chown daemon: {from_outside}\n{APPLY}")
        switch(*blocks("three-machines", "Cut over"))
        assert "PONG" not in station.run("redis-cli -p 6443 --tls --cacert ca.crt ping", check=False)
        assert STAND_IN or station.run(f"stat -c '%U %G %a' {from_outside}") == "daemon daemon 770\n"

        copy_back, back, old_port = way_back_with_socket_and_tls()
        station.run(copy_back)
        switch(back)
        station.run(old_port.replace(path, from_outside))
        assert [ask()["lost"] for ask in asks] == [0, 0, 0]


@pytest.mark.skipif(STAND_IN, reason="it tests the restrictions of the unit")
def test_a_router_gets_the_rights_for_a_low_port_and_a_socket(site):
    station, hosts = site
    describe(station, "several-machines", "A router beside each application")
    station.describe(machines=["10.0.0.1"], witnesses=None, app_hosts=["10.0.0.1"], app_port=379, replicas=0)
    station.run(APPLY)
    assert cli_on(station, 1, "-p 379 set a 1") == "OK\n"

    station.run("ssh root@10.0.0.1 install -d -o daemon -g daemon /run/redis")
    station.describe(socket_owner="root", app_config={"10.0.0.1": "redis.conf"})
    for path in ("/tmp/redis.sock", "/run/redis/redis.sock"):
        (station.home / "redis.conf").write_text(f"port 0\nunixsocket {path}\nunixsocketgroup users\n")
        station.run(APPLY)
        assert cli_on(station, 1, f"-s {path} get a") == "1\n"
        assert "refused" in cli_on(station, 1, "-p 379 ping")

    assert "nothing to do" in station.run(APPLY)
    hosts[1].power_off()
    hosts[1].boot()
    wait_until(lambda: cli_on(station, 1, f"-s {path} ping") == "PONG\n", within_s=60)
    assert station.run(f"stat -c '%U %G %a' {hosts[1].root}{path}") == "daemon users 770\n"
