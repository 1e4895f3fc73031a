"""What the last release has made goes on working, and admits the same clients."""

import base64
import re
import secrets
import shutil
import subprocess
from contextlib import ExitStack

import pytest
import redis
import yaml

from client.login import MEMBER_USER
from client.ports import LOCAL_HOST, free_ports
from deploy.apply.cluster_file import read_cluster_file
from deploy.apply.host_files import write_hosts
from deploy.drop_in.overrides import OVERRIDES_FILE
from deploy.local.bus_key import bus_key_file
from tests.cluster.local import bus_key_of
from tests.cluster.two_versions import NEW, OLD, DropIn, Members, needs_release, output_of
from tests.support import timings
from tests.support.certificates import Authority
from tests.support.peers import program

pytestmark = [pytest.mark.slow, pytest.mark.long, needs_release]

ALL = "~* &* +@all"
LINES = {
    "open": [],
    "requirepass": ["requirepass secret"],
    "masterauth": ["requirepass secret", "masterauth secret"],
    "aclfile": ["aclfile {aclfile}", "masterauth secret"],
    "masteruser": ["aclfile {aclfile}", "masteruser app", "masterauth of-app"],
    "user-default": [f"user default on >secret {ALL} -flushall"],
    "auth": [],
}


@pytest.fixture
def stack():
    with ExitStack() as made:
        yield made


@pytest.fixture
def cluster(stack, tmp_path):
    return DropIn(stack, tmp_path / "drop-in")


def create(cluster, kind, version=OLD):
    write_users(cluster, "of-app")
    lines = [line.format(aclfile=cluster.aclfile) for line in LINES[kind]]
    cluster.create(version, *lines, options=["--auth"] * (kind == "auth"))
    if kind != "open":
        password = (cluster.home / "password").read_text().strip() if kind == "auth" else "secret"
        cluster.access = {"password": password}


def write_users(cluster, password):
    cluster.aclfile.write_text(f"user default on >secret {ALL}\nuser app on >{password} {ALL}\n")


def check_key(cluster):
    assert bus_key_file(cluster.home).exists()
    assert {cluster.info(each)["grapevine_gossip_sealed"] for each in cluster.nodes} == {True}


def check_new_user(cluster, at):
    password = secrets.token_hex(4)
    assert cluster.ask(f"ACL SETUSER guest reset on >{password} {ALL}", at) == "OK"
    cluster.wait(lambda: cluster.admits("guest", password) == {True}, "the user at all members")


# Cold starts


@pytest.mark.parametrize("kind", LINES)
def test_a_directory_gets_a_login_and_a_key_and_can_go_back(cluster, kind):
    create(cluster, kind)
    cluster.check_data(OLD)
    users = [cluster.ask(f"ACL GETUSER {name}") for name in ("default", "app")]

    for version in (NEW, OLD):
        cluster.cold_start(version)
        cluster.check_data(version)
        assert [cluster.ask(f"ACL GETUSER {name}") for name in ("default", "app")] == users
        assert cluster.admits(None, None) == {kind == "open"}
        if version is NEW:
            assert cluster.setting("masteruser") == {MEMBER_USER}
            check_key(cluster)


def test_a_second_upgrade_gives_the_members_their_login_again(cluster):
    create(cluster, "masteruser")
    cluster.cold_start(NEW)
    assert cluster.ask(f"ACL SETUSER {MEMBER_USER}") == "OK"  # the members would store it within seconds
    cluster.cold_start(OLD)
    cluster.cold_start(NEW)
    cluster.check_data(NEW)
    assert cluster.setting("masteruser") == {MEMBER_USER}


@pytest.mark.parametrize("kind", ["requirepass", "aclfile"])
def test_only_the_changes_that_the_files_have_outlast_the_upgrade(cluster, kind):
    create(cluster, kind)
    saves = ("CONFIG REWRITE", *["ACL SAVE"] * (kind == "aclfile"))
    for command in ("CONFIG SET hz 31", f"ACL SETUSER stored on >s {ALL}", *saves):
        assert cluster.ask(command) == "OK"
    for command in ("CONFIG SET timeout 500", f"ACL SETUSER passing on >p {ALL}"):
        assert cluster.ask(command) == "OK"

    assert "and override" not in cluster.cold_start(NEW)
    assert (cluster.setting("hz"), cluster.setting("timeout")) == ({"31"}, {"0"})
    assert (cluster.admits("stored", "s"), cluster.admits("passing", "p")) == ({True}, {False})


def stop_as_0_12(cluster):
    """That version let the changes by commands last, and a start knows its directory by the missing file."""
    cluster.run(OLD, "down")
    (cluster.home / OVERRIDES_FILE).unlink()


@pytest.mark.parametrize("kind", ["requirepass", "auth", "aclfile"])
def test_a_password_that_was_revoked_under_0_12_stays_revoked(cluster, kind):
    create(cluster, kind)
    user, revoked = ("app", "of-app") if kind == "aclfile" else ("default", cluster.access["password"])
    assert cluster.ask(f"ACL SETUSER {user} resetpass >changed") == "OK"
    cluster.access = {"username": user, "password": "changed"}
    cluster.check_data(OLD)
    stop_as_0_12(cluster)

    for start in (cluster.up, cluster.cold_start):  # the second reads what the first has recorded
        start(NEW)
        assert cluster.admits(user, revoked) == {False}
        cluster.check_data(NEW)


@pytest.mark.parametrize("kind", ["requirepass", "aclfile"])
def test_the_settings_and_users_of_0_12_stay_until_the_file_has_them(cluster, kind):
    def values():
        return [cluster.setting(name) for name in ("hz", "timeout", "maxclients", "maxmemory-samples")]

    create(cluster, kind)
    for command in ("CONFIG SET hz 31", "CONFIG REWRITE", "CONFIG SET timeout 500 maxclients 900"):
        assert cluster.ask(command) == "OK"
    assert cluster.ask(f"ACL SETUSER stored on >s {ALL}") == "OK"
    cluster.run(OLD, "restart", "--set", "maxmemory-samples=7")
    stop_as_0_12(cluster)

    assert "maxclients, timeout, user stored, and override" in cluster.up(NEW)
    assert cluster.ask(f"ACL SETUSER passing on >p {ALL}") == "OK"
    cluster.conf.write_text(cluster.conf.read_text() + "maxclients 800\n")
    cluster.cold_start(NEW)
    assert values() == [{"31"}, {"500"}, {"800"}, {"7"}]
    assert (cluster.admits("stored", "s"), cluster.admits("passing", "p")) == ({True}, {False})

    assert cluster.ask("CONFIG REWRITE") == "OK"
    assert kind != "aclfile" or cluster.ask("ACL SAVE") == "OK"
    assert "and override" not in cluster.cold_start(NEW)
    assert values() == [{"31"}, {"500"}, {"800"}, {"7"}]
    assert cluster.admits("stored", "s") == {True}


def test_a_password_that_a_command_has_removed_returns(cluster):
    create(cluster, "requirepass")
    with redis.Redis(*cluster.router, **cluster.access) as client:
        client.config_set("requirepass", "")

    cluster.cold_start(NEW)
    assert (cluster.admits(None, None), cluster.admits(None, "secret")) == ({False}, {True})


def test_tls_lines_keep_their_meaning(cluster):
    authority = Authority(cluster.folder, "ca")
    certificate, key = authority.vouch("server")
    files = (f"tls-cert-file {certificate}", f"tls-key-file {key}", f"tls-ca-cert-file {authority.file}")
    cluster.old_options = ("--no-dump",)
    cluster.create(OLD, "port 0", f"tls-port {cluster.router[1]}", *files)
    cluster.access = {"ssl": True, "ssl_ca_certs": authority.file}
    cluster.access |= zip(("ssl_certfile", "ssl_keyfile"), authority.vouch("client"), strict=True)
    cluster.check_data(OLD)

    cluster.replace_launcher(NEW)
    cluster.run(NEW, "restart")
    cluster.check_data(NEW)

    for version in (NEW, OLD):
        cluster.cold_start(version)
        cluster.check_data(version)
        check_key(cluster)


# Rolling upgrades


def begin_upgrade(cluster, kind, launcher):
    """Leaves old processes, under a launcher that starts this version."""
    installed = cluster.folder / "installed"
    cluster.old_options = ("--no-dump",)  # with a dump, it must be stopped and started
    create(cluster, kind, OLD.install(installed))
    NEW.install(installed)
    if launcher == "new-launcher":
        cluster.replace_launcher(NEW)
    cluster.check_data(OLD)


@pytest.mark.parametrize(
    ("kind", "launcher", "way"),
    [("open", "old-launcher", "dir"), ("masterauth", "new-launcher", "dir"), ("auth", "old-launcher", "url")],
)
def test_a_rolling_upgrade_changes_no_identity(cluster, kind, launcher, way):
    begin_upgrade(cluster, kind, launcher)
    identity = cluster.identity()
    if way == "dir":
        cluster.run(NEW, "restart")
    else:
        NEW.run("restart", "-u", url_of(cluster))
    cluster.check_data(NEW)
    assert cluster.identity() == identity
    assert cluster.admits(None, None) == {kind == "open"}
    check_key(cluster)


def test_a_rolling_restart_goes_back_after_a_cold_start(cluster):
    installed = cluster.folder / "installed"
    create(cluster, "masterauth")
    cluster.cold_start(NEW.install(installed))
    cluster.check_data(NEW)

    cluster.run(OLD.install(installed), "restart")
    cluster.check_data(OLD)


def test_a_first_password_may_come_with_the_upgrade(cluster):
    begin_upgrade(cluster, "open", "old-launcher")
    cluster.run(NEW, "restart", "--set", "requirepass=first")
    assert cluster.admits(None, None) == {False}
    cluster.access = {"password": "first"}
    cluster.check_data(NEW)


def mix_versions(cluster, kind, launcher):
    """Only the primary stays old."""
    begin_upgrade(cluster, kind, launcher)
    cluster.upgrade(cluster.nodes[1])
    for member in cluster.all:
        check_new_user(cluster, member)
    cluster.upgrade(cluster.router)
    check_new_user(cluster, cluster.router)


@pytest.mark.parametrize("launcher", ["old-launcher", "new-launcher"])
def test_acl_load_reaches_both_versions(cluster, launcher):
    mix_versions(cluster, "aclfile", launcher)
    write_users(cluster, "changed")
    assert cluster.ask("ACL LOAD") == "OK"
    cluster.wait(lambda: cluster.admits("app", "changed") == {True}, "the new password")
    assert cluster.admits("app", "of-app") == {False}
    cluster.check_data(OLD, NEW)

    write_users(cluster, "edited")
    cluster.cold_start(NEW)
    assert (cluster.admits("app", "changed"), cluster.admits("app", "edited")) == ({False}, {True})


@pytest.mark.parametrize("launcher", ["old-launcher", "new-launcher"])
def test_config_set_requirepass_reaches_both_versions(cluster, launcher):
    mix_versions(cluster, "requirepass", launcher)
    assert cluster.ask("CONFIG SET requirepass changed") == "OK"
    cluster.access = {"password": "changed"}
    cluster.check_data(OLD, NEW)
    assert cluster.admits(None, "secret") == {False}

    cluster.upgrade(cluster.nodes[0])
    assert cluster.admits(None, "secret") == {False}

    cluster.cold_start(NEW)  # without CONFIG REWRITE, the file's password returns
    cluster.access = {"password": "secret"}
    assert cluster.admits(None, "changed") == {False}
    cluster.check_data(NEW)


def join_by_hand(cluster):
    """Returns the address of a further replica, which runs the old version."""
    address = (LOCAL_HOST, free_ports(1).start)
    primary = "{}:{}".format(*cluster.nodes[0])
    words = ["node", "--cluster", "--port", address[1], "--dir", cluster.folder / "by-hand"]
    words += ["--join", primary, "--replica-of", primary, bus_key_of(cluster.home), *timings.options()]
    if cluster.access:
        words += ["--set", "requirepass=secret", "--set", "masterauth=secret"]
    cluster.start(address, OLD.argv(*words))
    cluster.nodes.append(address)
    cluster.check_data(OLD)
    return address


@pytest.mark.parametrize("kind", ["open", "masterauth"])
def test_a_member_that_was_joined_by_hand_stays(cluster, kind):
    create(cluster, kind)
    outsider = join_by_hand(cluster)

    cluster.cold_start(NEW)
    cluster.check_data(OLD, NEW)
    check_key(cluster)

    # The others must be able to log in there, too.
    cluster.ask("CLUSTER FAILOVER", outsider)
    cluster.wait(lambda: cluster.info(outsider)["role"] == "master", "the failover")
    cluster.check_data(OLD, NEW)


def test_a_new_password_does_not_lock_out_an_old_member_that_was_joined_by_hand(cluster):
    create(cluster, "masterauth")
    outsider = join_by_hand(cluster)
    cluster.cold_start(NEW)
    cluster.check_data(OLD, NEW)

    assert f":{outsider[1]} could not afterwards" in str(cluster.ask("CONFIG SET requirepass changed"))
    cluster.check_data(OLD, NEW)
    assert not cluster.info(outsider)["grapevine_login_problem"]


# Followers


def url_of(cluster):
    return "redis://:{}@{}:{}".format(cluster.access["password"], *cluster.nodes[0])


@pytest.mark.parametrize("kind", ["open", "requirepass", "masterauth"])
def test_a_follower_goes_on_through_the_upgrade_of_either_side(stack, tmp_path, kind):
    source, follower = (DropIn(stack, tmp_path / name, replicas=0) for name in ("source", "follower"))
    create(source, "masterauth")
    create(follower, kind)
    source.check_data(OLD)
    follower.run(OLD, "follow", url_of(source), "--yes")

    for side, following in ((source, OLD), (follower, NEW)):
        side.cold_start(NEW)
        source.check_data(NEW)
        follower.check_copy(source)
        assert follower.field("grapevine_version") == {following.number}

    follower.run(NEW, "follow", "--finish", "--yes", url_of(source))
    assert follower.ask("SET late 1") is True
    source.wait(lambda: source.ask("GET late") == "1", "the way back")


@pytest.mark.oracle
def test_a_redis_replica_goes_on_replicating(stack, tmp_path):
    source = DropIn(stack, tmp_path / "source", replicas=0)
    create(source, "masterauth")
    address = (LOCAL_HOST, free_ports(1).start)
    replica = Members(stack, tmp_path, [address], address)
    words = ["--bind", LOCAL_HOST, "--port", address[1], "--replicaof", *source.nodes[0]]
    replica.start(address, [program(), *map(str, words), "--masterauth", "secret"])
    source.check_data(OLD)
    replica.wait(lambda: replica.ask("DBSIZE") == 1, "the first key")  # it has the stored names

    source.cold_start(NEW)
    source.check_data(NEW)
    replica.wait(lambda: replica.ask("DBSIZE") == 2, "the second key")


# `apply` and the chart

HOSTS = ("127.0.0.2", "127.0.0.3", "127.0.0.4")

WRITE_HOSTS = """
from pathlib import Path
from deploy.apply.cluster_file import read_cluster_file
from deploy.apply.host_files import write_hosts
files = Path(sys.argv[1])
write_hosts(read_cluster_file(files.with_suffix(".toml")), files)
"""

# Only the pods' names resolve.
POD = """
import socket
from deploy.kubernetes.pod import main
name, look_up = sys.argv[1], socket.getaddrinfo
socket.gethostname = lambda: name
socket.getfqdn = lambda: name + ".pods"
hosts = {"pods-0.pods": "127.0.0.2", "pods-1.pods": "127.0.0.3", "router-0.pods": "127.0.0.4"}
def getaddrinfo(host, port, family=0, type=0, proto=0, flags=0):
    text = host.decode() if isinstance(host, bytes) else host
    return look_up(hosts.get(text, text), port, family, type, proto, flags | socket.AI_NUMERICHOST)
socket.getaddrinfo = getaddrinfo
sys.exit(main(sys.argv[2:]))
"""


def replace_one_by_one(members, start, addresses):
    members.check_data(OLD)
    identity = members.identity()
    for address in addresses:
        start(NEW, address)
        members.wait_for(NEW, address)
        members.check_data(NEW, *[OLD] * (address != addresses[-1]))
        check_new_user(members, address)

    assert members.identity() == identity
    assert members.setting("masteruser") == {MEMBER_USER}
    assert members.admits(None, None) == {False}


def test_the_files_of_apply_serve_both_versions(stack, tmp_path):
    port, router_port = free_ports(2)
    files = tmp_path / "files"
    keys = f"machines = {list(HOSTS)}\nshards = 1\nreplicas = 2\ndrop-in = true\n"
    keys += f"port = {port}\nrouter-port = {router_port}\n[parameters]\n"
    files.with_suffix(".toml").write_text(keys + "\n".join(timings.settings()))
    output_of(OLD.program(WRITE_HOSTS, str(files)))
    members = Members(stack, tmp_path, [(host, port) for host in HOSTS], (HOSTS[0], router_port))
    authority = str(files / "tls/ca.crt")
    password = (files / "password").read_text().strip()
    members.access = {"password": password, "ssl": True, "ssl_ca_certs": authority}

    def start(version, address):
        kind, name = ("router", f"router-{router_port}") if address == members.router else ("node", port)
        home = tmp_path / f"{address[0]}-{name}"
        etc = shutil.copytree(files / address[0] / "etc", home / "etc", dirs_exist_ok=True)
        conf = etc / f"{name}.conf"
        conf.write_text(conf.read_text().replace("/etc/grapevine", str(etc)))
        members.start(address, version.argv(kind, "--config", conf, "--dir", home))

    def configuration():
        return {file: re.sub(rb"\A#.*", b"", file.read_bytes()) for file in files.glob("*/etc/*")}

    for address in members.all:
        start(OLD, address)
    members.wait(
        lambda: str(members.ask("CLUSTER NODES", members.nodes[0])).count("master") >= 3, "the nodes"
    )
    url = f"rediss://:{password}@{HOSTS[0]}:{port}"
    OLD.run("scale", "--shards", 1, "--replicas", 2, "--yes", "-u", url, "--cacert", authority)

    before = configuration()
    write_hosts(read_cluster_file(files.with_suffix(".toml")), files)
    assert configuration() == before
    replace_one_by_one(members, start, members.all)


def rendered(version):
    """The chart's objects by kind."""
    values = "shards=1,maxmemory=100mb,auth.enabled=true,auth.password=secret,tls.enabled=true"
    argv = [program("helm"), "template", "cache", version.tree / "deploy/helm/grapevine", "--set", values]
    objects = {}
    for each in filter(None, yaml.safe_load_all(subprocess.check_output(argv))):
        objects.setdefault(each["kind"], []).append(each)
    return objects


def container_of(workload):
    return workload["spec"]["template"]["spec"]["containers"][0]


def keys_of_job(chart, image):
    """Runs the Job's program with a printer in place of Kubernetes. Returns the data of its Secrets."""
    job = next(container_of(each) for each in chart["Job"] if container_of(each)["name"] == "keys")
    printer = """
import json
async def _apply(account, name, change):
    return json.dumps(change(None)["data"])
ServiceAccount = object
sys.exit(main(sys.argv[1:]))
"""
    text = job["env"][0]["value"].partition('if __name__ == "__main__"')[0] + printer
    made = yaml.safe_load(output_of(image.program(text, *job["args"])))
    return {name: value for data in made.values() for name, value in data.items()}


@pytest.mark.parametrize(("chart", "image"), [(NEW, OLD), (OLD, NEW)], ids=["old-image", "old-chart"])
def test_the_charts_job_makes_keys_with_the_other_versions_image(chart, image):
    """`image.tag` may be pinned, or be all that an upgrade changes."""
    assert keys_of_job(rendered(chart), image).keys() >= {"gossip.keys", "member-password", "tls.crt"}


def test_the_charts_pods_are_replaced_one_by_one(stack, tmp_path):
    port, http_port, proxy_port = free_ports(3)
    members = Members(stack, tmp_path, [(host, port) for host in HOSTS[:2]], (HOSTS[2], port))
    members.entry = (HOSTS[2], proxy_port)
    members.access = {"password": "secret", "ssl": True, "ssl_cert_reqs": "none"}
    charts = {version: rendered(version) for version in (OLD, NEW)}

    (tmp_path / "keys").mkdir()
    for data in (keys_of_job(charts[OLD], OLD), *(each["data"] for each in charts[OLD]["Secret"])):
        for name, value in data.items():
            (tmp_path / "keys" / name).write_bytes(base64.b64decode(value))

    def start(version, address):
        host = address[0]
        kind, name = ("router", "router-0") if host == HOSTS[2] else ("node", f"pods-{HOSTS.index(host)}")
        variables = charts[version]["ConfigMap"][0]["data"] | {"POD_IP": host, "ZONE": ""}
        pod = next(
            each for each in map(container_of, charts[version]["StatefulSet"]) if kind in each["command"]
        )

        def local(text):
            text = re.sub(r"\$\((\w+)\)", lambda found: variables[found[1]], text)
            text = text.replace("=9121", f"={http_port}").replace("=6378", f"={proxy_port}")
            return text.replace("/etc/grapevine/grapevine", name).replace("/etc/grapevine", str(tmp_path))

        (tmp_path / f"{name}.conf").write_text(local(variables["grapevine.conf"]))
        words = [
            *map(local, pod["args"]),
            f"--port={port}",
            f"--nodes=pods:{port}",
            f"--dir={tmp_path / name}",
        ]
        members.start(
            address, version.program(POD, name, kind, *words, f"--set=bind={host}", *timings.options())
        )

    for address in members.all:
        start(OLD, address)
    replace_one_by_one(members, start, members.all)
