"""A cluster's file becomes files that the processes accept, and a wrong one is refused with its remedy."""

import json
import stat
import zipfile
from ipaddress import ip_address
from pathlib import Path

import pytest
from cryptography import x509

from deploy.apply.cluster_file import read_cluster_file
from deploy.apply.conversion import drop_options, file_text
from deploy.apply.host_files import files_without_secrets, host_folders, write_hosts, write_targets
from deploy.cli import main
from deploy.machines.setup_directory import read_layout
from deploy.spec.plan import PlanError
from gossip.shape import Shape
from node.config.cluster_parameters import compared_values
from node.config.config import Config
from node.monitoring.metrics import parameters_checksum
from tests.support.certificates import Authority
from tests.support.cluster_files import as_toml, write_cluster

HOSTS = ["10.0.0.1", "10.0.0.2=b", "10.0.0.3"]
BASE = {"machines": HOSTS, "shards": 3, "replicas": 1}
PLACE, FILE = Path("cluster"), Path("cluster.toml")


@pytest.fixture(autouse=True)
def _in_an_empty_directory(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    monkeypatch.setenv("PATH", "")  # the hosts are made up, so there must be no ssh


def write(**keys):
    return write_cluster(PLACE, **BASE | keys)


def files_of(directory):
    return {path: path.read_bytes() for path in directory.rglob("*") if path.is_file()}


def config_of(number, name):
    return Config.load(PLACE / f"10.0.0.{number}/etc/{name}.conf")


def wheel(name, comment=b""):
    with zipfile.ZipFile(f"grapevine_cache-{name}.whl", "w") as archive:
        archive.comment = comment


def test_each_machine_gets_its_own_address_and_certificate_but_not_the_key_of_the_ca():
    write(tls_names=["Cache.Example."], parameters={"http-port": 9100, "memcached-port": 11211})
    assert stat.S_IMODE(PLACE.stat().st_mode) == 0o700
    configs = [config_of(2, name) for name in ("router-6379", 7000, 7001)]
    for config in configs:
        assert (config.text("bind"), config.text("zone"), config.integer("port")) == ("10.0.0.2", "b", 0)
        assert config.text("join") == "10.0.0.1:7000 10.0.0.2:7000 10.0.0.3:7000"
        assert config.text("requirepass") == (PLACE / "password").read_text().strip()
    assert [(each.integer("http-port"), each.integer("memcached-port")) for each in configs] == [
        (9100, 11211), (9101, 0), (9102, 0),
    ]  # fmt: skip

    certificate = x509.load_pem_x509_certificate((PLACE / "10.0.0.2/etc/node.crt").read_bytes())
    names = certificate.extensions.get_extension_for_class(x509.SubjectAlternativeName).value
    assert [each.value for each in names] == [ip_address("10.0.0.2"), "cache.example"]
    assert (PLACE / "tls/ca.key").read_bytes() not in files_of(PLACE / "10.0.0.2").values()


def test_a_second_run_writes_the_same_and_a_deleted_line_means_the_default():
    write()
    before = files_of(PLACE)
    lines = {"hz": 5, "appendonly": True, "save": ["60 1", "9 9"], "user": ["a on >x ~* +get", "b off"]}
    write(parameters=lines, nodes=3, routers=2)
    config = config_of(1, 7002)
    assert [config.show(name) for name in ("hz", "appendonly", "save")] == ["5", "yes", "60 1 9 9"]
    assert config.user_lines == lines["user"]

    write()
    assert files_of(PLACE) == before


def test_only_what_a_process_reads_at_its_start_changes_its_digest():
    def digests(**keys):
        write(wheel="*.whl", **keys)
        return list(host_folders(PLACE)["10.0.0.1"].digests.values())

    def changed(**keys):
        return [new != old for new, old in zip(digests(**keys), before, strict=True)]

    wheel("0.9.0-x")
    before = digests()
    assert changed(machines=[*HOSTS, "10.0.0.4"], tls_names=["a.example"], renew=True) == [False] * 3
    assert changed(parameters={"sentinel-port": 26379}) == [True, False, False]
    (PLACE / "environment").write_text("AWS_REGION=here\n")
    assert changed() == [False, True, True]
    wheel("0.9.0-x", b"built again")
    assert changed() == [True] * 3


def test_the_highest_version_among_the_wheels_counts():
    for name in ("0.9.0-x", "0.13.0-x"):
        wheel(name)
    write(wheel="*.whl")
    assert (PLACE / "10.0.0.1/wheel").read_text().startswith("grapevine_cache-0.13.0-x.whl ")
    wheel("0.13.0-y")
    with pytest.raises(PlanError, match="matches both"):
        write(wheel="*.whl")


@pytest.mark.parametrize("encoding", ["utf-8", "utf-8-sig"])
def test_the_file_and_the_password_may_come_from_any_editor(encoding):
    password = 'pä "b" \\ #c'
    Path("secret").write_bytes(f"{password}\r\n".encode(encoding))
    FILE.write_bytes(as_toml(BASE | {"password-file": "secret"}).replace("\n", "\r\n").encode(encoding))
    write_hosts(read_cluster_file(FILE), PLACE)
    assert config_of(1, 7000).text("requirepass") == password

    Path("secret").write_text("other")
    with pytest.raises(PlanError, match="is for the first run"):
        write(password_file="secret")
    Path("secret").unlink()
    write(password_file="secret")
    assert config_of(1, 7000).text("requirepass") == password


@pytest.mark.parametrize(
    ("keys", "reason"),
    [
        ({"machine": HOSTS}, "did you mean 'machines'?"),
        ({"maxmemory": "1gb"}, "belongs below the line [parameters]"),
        ({"parameters": {"wheel": "a"}}, "belongs above the line [parameters]"),
        ({"shards": None}, "shards is missing"),
        ({"shards": "3"}, "shards must be a whole number"),
        ({"shards": True}, "shards must be a whole number"),
        ({"shards": 0}, ": shards 0: choose 1 to"),
        ({"machines": "10.0.0.1"}, "must be a list"),
        ({"machines": [1]}, "must be a list of texts"),
        ({"machines": [" "]}, "names no host"),
        ({"machines": ["root@10.0.0.4"]}, "without a user or a port"),
        ({"machines": ["-oProxyCommand=x"]}, "HOST=ZONE"),
        ({"machines": ["../elsewhere"]}, "HOST=ZONE"),
        ({"machines": ["10.0.0.256"]}, "HOST=ZONE"),
        ({"machines": ["10.0.0.1\u200b"]}, "\\u200b"),
        ({"machines": ["10.0.0.4="]}, "a zone has"),
        ({"machines": ["10.0.0.4", "10.0.0.4"]}, "named twice"),
        ({"machines": ["0.0.0.0"]}, "at which the others reach it"),
        ({"machines": ["localhost"]}, "at which the others reach it"),
        ({"app-hosts": ["fd00::1"]}, "all need IPv4 or all IPv6"),
        ({"app-hosts": ["tls"]}, "has that name"),
        ({"witnesses": ["10.0.0.1"]}, "in both machines and witnesses"),
        ({"nodes": 1}, "need 6 nodes, and the machines have 3"),
        ({"port": 0}, "port 0: choose 1 to"),
        ({"port": 60000}, "too high for its bus"),
        ({"router-port": 17001}, "collides"),
        ({"port": 6401, "routers": 2}, ": routers 2: they need the ports"),
        ({"app-port": 6000}, "name one in app-hosts"),
        ({"tls-names": ["cache:6378"]}, "without a port"),
        ({"source": "10.0.0.4:6379"}, "source: write it as"),
        ({"source": "redis://127.0.0.1"}, "the machines cannot reach"),
        ({"source": "redis://10.0.0.4:6390", "app-hosts": ["10.0.0.4"]}, "add app-port = 6390"),
        ({"app-hosts": ["10.0.0.4"], "parameters": {"router-proxy-port": 0}}, "needs a proxy"),
        ({"parameters": {"maxmemroy": "1gb"}}, "cluster.toml: there is no parameter 'maxmemroy'"),
        ({"parameters": {"maxmemory": "2Gi"}}, "write 2gb"),
        ({"parameters": {"save": [[1]]}}, "must be a text, a number"),
        ({"parameters": {"requirepass": "secret"}}, "the file `password`"),
        ({"parameters": {"router-local-port": 6379}}, "app-hosts"),
        ({"parameters": {"sentinel-port": 7000}}, "has that port"),
        ({"parameters": {"http-port": 6999}}, "6999 to 7001"),
        ({"parameters": {"user": "shop on +@raed"}}, "Unknown command or category"),
    ],
    ids=lambda each: "" if isinstance(each, dict) else each,
)
def test_a_wrong_file_changes_nothing(capsys, keys, reason):
    FILE.write_text(as_toml(BASE | keys))
    assert main(["apply"]) == 1
    assert reason in capsys.readouterr().err
    assert list(Path().iterdir()) == [FILE]


@pytest.mark.parametrize(
    ("keys", "reason"),
    [
        ({"wheel": "absent.whl"}, "not a wheel"),
        ({"password_file": "absent"}, "No such file"),
        ({"app_config": {"10.0.0.1": "redis.conf"}}, "name 10.0.0.1 in app-hosts"),
    ],
)
def test_a_missing_input_that_the_hosts_have_not_supplied_changes_nothing(keys, reason):
    with pytest.raises((PlanError, OSError), match=reason):
        write(**keys)
    assert list(Path().iterdir()) == [FILE]


def test_what_is_no_clusters_file_is_named(capsys):
    FILE.write_text("machines = [10.0.0.1]\n")
    for words, reason in (("apply", "at line 1"), ("apply a.toml", "does not exist"), ("apply a", "such as")):
        assert main(words.split()) == 1
        assert reason in capsys.readouterr().err
    assert main(["status", "-f", str(FILE)]) == 1
    assert "first run grapevine apply cluster.toml" in capsys.readouterr().err


def test_the_routers_of_a_machine_share_its_ports_and_one_vote():
    write(routers=3)
    names = ("tls-port", "router-proxy-port", "router-own-port", "cluster-port", "router-votes")
    assert [" ".join(map(config_of(2, f"router-{port}").show, names)) for port in (6379, 6401, 6402)] == [
        "6379 6378 6400 0 yes", "6379 6378 6401 16401 no", "6379 6378 6402 16402 no",
    ]  # fmt: skip


def test_all_routers_of_a_new_cluster_have_one_checksum_for_the_alarm():
    Path("redis.conf").write_text("port 6390\n")
    write(
        machines=HOSTS[:2], witnesses=HOSTS[2:], app_hosts=["10.0.0.2", "10.0.0.4", "10.0.0.5"], routers=2,
        drop_in=True, app_config={"10.0.0.5": "redis.conf"},
        parameters={"http-port": 9121, "sentinel-port": 26379},
    )  # fmt: skip
    compared = [compared_values(Config.load(each)) for each in PLACE.glob("*/etc/router-*.conf")]
    assert len(compared) == 10
    assert len({parameters_checksum(each, "router") for each in compared}) == 1
    assert len({parameters_checksum(each, "node") for each in compared}) == 2


def test_only_a_host_with_just_an_application_has_no_vote():
    hosts = {"machines": HOSTS[:2], "witnesses": HOSTS[2:], "app_hosts": ["10.0.0.2", "10.0.0.4"]}
    write(**hosts, drop_in=True, parameters={"sentinel-port": 26379})
    names = ("zone", "port", "router-local-port", "router-votes", "sentinel-port")
    assert [" ".join(map(config_of(number, "router-6379").show, names)) for number in range(1, 5)] == [
        "10.0.0.1 0 0 yes 26379", "b 0 6379 yes 26379", "10.0.0.3 0 0 yes 26379", "10.0.0.4 0 6379 no 0",
    ]  # fmt: skip
    assert [config_of(number, "router-6379").integer("shutdown-timeout") for number in (1, 2, 4)] == [5, 1, 1]
    for host in ("10.0.0.3", "10.0.0.4"):
        assert list(host_folders(PLACE)[host].digests) == ["grapevine-router@6379.service"]
        assert not (PLACE / host / "etc/environment").exists()


def test_the_targets_of_prometheus_are_all_members_for_anybody_to_read():
    write(shards=1, app_hosts=["10.0.0.4", "10.0.0.5"], parameters={"http-port": 9121})
    listed = write_targets(read_cluster_file(FILE), left_out=["10.0.0.5"])
    targets = [f"10.0.0.{number}:{port}" for number in (1, 2, 3) for port in (9121, 9122)]
    assert json.loads(listed.read_text()) == [{"targets": [*targets, "10.0.0.4:9121"]}]
    assert stat.S_IMODE(listed.stat().st_mode) == 0o644

    write()
    write_targets(read_cluster_file(FILE), left_out=[])
    assert json.loads(listed.read_text()) == []


def write_redis_conf(more=""):
    authority = Authority(Path.cwd(), "ca")
    certificate, key = authority.vouch("server")
    lines = f"tls-cert-file {certificate}\ntls-key-file {key}\ntls-ca-cert-file {authority.file}"
    Path("redis.conf").write_text(f"tls-port 6379\n{lines}\nunixsocket /run/r.sock\nmaxmemory 1gb\n{more}\n")
    return {"drop_in": True, "app_hosts": ["10.0.0.4", "10.0.0.5"], "app_config": {"10.0.0.4": "redis.conf"}}


def test_only_the_named_host_gets_a_redis_conf():
    keys = write_redis_conf()
    write(**keys)
    assert list(PLACE.rglob("app.key")) == [PLACE / "10.0.0.4/etc/app.key"]
    names = ("port", "tls-key-file", "tls-auth-clients", "maxmemory")
    assert list(map(config_of(4, "app").show, names)) == ["0", "/etc/grapevine/app.key", "yes", "0"]
    assert config_of(4, "router-6379").integer("router-local-port") == 0

    write(**keys | {"app_config": None})
    assert list(PLACE.rglob("app*")) == []
    assert config_of(4, "router-6379").integer("router-local-port") == 6379


@pytest.mark.parametrize("host", ["10.0.0.1", "10.0.0.4"])
def test_a_look_brings_no_secret_to_a_host(host):
    PLACE.mkdir()
    (PLACE / "environment").write_text("AWS_SECRET_ACCESS_KEY=hidden\n")
    write(**write_redis_conf("tls-key-file-pass hidden"), parameters={"user": ["shop on >hidden"]})
    secret_files = ("password", "member-password", "tls/gossip.keys")
    secrets = ["hidden", "PRIVATE KEY", *((PLACE / each).read_text().split()[-1] for each in secret_files)]

    files = files_without_secrets(PLACE / host)
    sent = b"".join(files.values()).decode()
    assert [each for each in secrets if each in sent] == []
    assert b"tls-port 6379\n" in files["etc/router-6379.conf"]
    assert files["digests"].count(b"\n") == len(list((PLACE / host).glob("etc/[!.]*")))


@pytest.mark.parametrize(
    ("line", "drop_in", "reason"),
    [
        ("", False, "made with drop-in"),
        ("bind *", True, "the cluster has port 6379"),
        ("unixsocket r.sock", True, "absolute path"),
        ("unixsocket '/a b'", True, "only letters"),
        ("tls-key-file gone.key", True, "tls-key-file"),
    ],
)
def test_a_redis_conf_that_no_router_could_follow_is_refused(line, drop_in, reason):
    with pytest.raises(PlanError, match=reason):
        write(**write_redis_conf(line) | {"drop_in": drop_in})


@pytest.mark.parametrize(
    "more",
    [
        {},
        {"format": 2, "tls_names": ["a.example"]},
        {"format": 3, "routers": 2},
        {
            "format": 4,
            "witnesses": {"10.0.0.3": "c"},
            "app_hosts": {"10.0.0.4": "10.0.0.4"},
            "app_port": 6000,
        },
    ],
)
def test_each_format_of_setup_converts(more):
    """The cluster is older than the defaults of today, and must not get them."""
    PLACE.mkdir()
    stored = {"zones": {"10.0.0.1": "10.0.0.1", "10.0.0.2": "b"}, "subnet": "", "nodes": 3, "port": 7100}
    (PLACE / "setup.json").write_text(json.dumps(stored | {"router_port": 6380} | more))
    (PLACE / "shared.conf").write_text("save 9 9\ndbfilename 'a \"ä\"'\nuser shop on >secret ~* +get\n")
    layout, old = read_layout(PLACE), Config.load(PLACE / "shared.conf")
    if layout.app_hosts:
        old = Config.load(PLACE / "shared.conf", ["router-proxy-port=6378"])
        (PLACE / "shared.conf").write_text("\n".join(old.lines(old.given)))

    FILE.write_text(file_text(PLACE, layout, Shape(2, 1)))
    converted = read_cluster_file(FILE)
    assert (converted.layout, converted.shape, converted.ssh_user) == (layout, Shape(2, 1), "root")
    assert (converted.shared.shown(), converted.shared.user_lines) == (old.shown(), old.user_lines)

    drop_options(PLACE)
    assert [each.name for each in PLACE.iterdir()] == ["shared.conf.old"]


def test_a_conversion_keeps_the_only_copy_of_an_applications_certificate():
    write(**write_redis_conf())
    before = files_of(PLACE / "10.0.0.4")
    described = read_cluster_file(FILE)
    (PLACE / "shared.conf").write_text("\n".join(described.shared.lines(described.shared.given)))
    for each in Path().glob("*.*"):
        each.unlink()

    FILE.write_text(file_text(PLACE, described.layout, described.shape))
    assert FILE.read_text().endswith("[parameters]\n")
    write_hosts(read_cluster_file(FILE), PLACE)
    assert files_of(PLACE / "10.0.0.4") == before


def test_an_app_config_without_a_port_line_has_the_port_of_redis():
    Path("redis.conf").write_text("unixsocket /run/redis/redis.sock\n")
    keys = {"drop_in": True, "router_port": 6380, "app_hosts": ["10.0.0.4"]}
    keys["app_config"] = {"10.0.0.4": "redis.conf"}

    write(**keys, source="redis://10.0.0.4:6379")
    assert config_of(4, "app").integer("port") == 6379
    with pytest.raises(PlanError, match="source has port 6390"):
        write(**keys, source="redis://10.0.0.4:6390")
