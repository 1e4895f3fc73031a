"""`grapevine setup` writes files that the processes accept, keeps its secrets, and refuses bad input."""

import json
import stat
import zipfile
from ipaddress import ip_address

import pytest
import yaml
from cryptography import x509

from deploy.cli import main
from node.config.config import Config
from tests.support.certificates import Authority

HOSTS = ("10.0.0.1", "10.0.0.2=b", "10.0.0.3")


@pytest.fixture(autouse=True)
def _in_an_empty_directory(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)


def files_of(directory):
    return {path: path.read_bytes() for path in directory.rglob("*") if path.is_file()}


def wheel(path):
    zipfile.ZipFile(path, "w").close()
    return str(path)


def test_each_machine_gets_its_own_address_and_certificate_but_not_the_key_of_the_ca(tmp_path):
    assert main(["setup", *HOSTS, "--set", "http-port=9100", "--set", "memcached-port=11211"]) == 0
    place = tmp_path / "cluster"
    assert stat.S_IMODE(place.stat().st_mode) == 0o700
    configs = [Config.load(place / "10.0.0.2/etc" / f"{name}.conf") for name in ("router-6379", 7000, 7001)]
    for config in configs:
        assert (config.text("bind"), config.text("zone"), config.integer("port")) == ("10.0.0.2", "b", 0)
        assert config.text("join") == "10.0.0.1:7000 10.0.0.2:7000 10.0.0.3:7000"
        assert config.text("requirepass") == (place / "password").read_text().strip()
    assert [(each.integer("http-port"), each.integer("memcached-port")) for each in configs] == [
        (9100, 11211), (9101, 0), (9102, 0),
    ]  # fmt: skip
    certificate = x509.load_pem_x509_certificate((place / "10.0.0.2/etc/node.crt").read_bytes())
    names = certificate.extensions.get_extension_for_class(x509.SubjectAlternativeName).value
    assert [each.value for each in names] == [ip_address("10.0.0.2")]
    assert (place / "tls/ca.key").read_bytes() not in files_of(place / "10.0.0.2").values()


def test_a_later_run_keeps_secrets_options_and_the_users_lines(tmp_path):
    place, first = tmp_path / "cluster", wheel(tmp_path / "grapevine_cache-1-x.whl")
    assert (
        main(["setup", *HOSTS, "--nodes", "3", "--wheel", first, "--set", "save=60 1", "--set", "hz=5"]) == 0
    )
    secrets = files_of(place / "tls"), (place / "password").read_text()
    with (place / "shared.conf").open("a") as file:
        file.write("# mine\nuser shop on >secret ~shop:* +@all\n")
    second = wheel(tmp_path / "grapevine_cache-2-x.whl")
    assert main(["setup", "10.0.0.4", "--without", "10.0.0.1", "--wheel", second, "--set", "save=9 9"]) == 0
    assert main(["setup"]) == 0
    assert (files_of(place / "tls"), (place / "password").read_text()) == secrets
    assert sorted(each.name for each in place.glob("10.*")) == ["10.0.0.2", "10.0.0.3", "10.0.0.4"]
    assert {each.name for each in place.rglob("*.whl")} == {"grapevine_cache-2-x.whl"}
    config = Config.load(place / "10.0.0.2/etc/7002.conf")
    assert (config.text("zone"), config.shown()["save"], config.integer("hz")) == ("b", "9 9", 5)
    assert config.user_lines == ["shop on >secret ~shop:* +@all"]
    assert "# mine" in (place / "shared.conf").read_text()


@pytest.mark.parametrize("password", ['a "b" \\ #c', "#first", "pässword"])
def test_the_users_own_password_is_taken(tmp_path, password):
    (tmp_path / "cluster").mkdir()
    (tmp_path / "cluster/password").write_bytes(f"{password}\r\n".encode("utf-16"))
    assert main(["setup", *HOSTS]) == 0
    assert Config.load(tmp_path / "cluster/10.0.0.1/etc/7000.conf").text("requirepass") == password


def test_only_a_new_cluster_gives_its_members_a_login_of_their_own(tmp_path):
    def login():
        config = Config.load(tmp_path / "cluster/10.0.0.1/etc/7000.conf")
        return config.text("masteruser"), config.text("masterauth")

    own, clients = (tmp_path / "cluster" / name for name in ("member-password", "password"))
    for _ in range(2):
        assert main(["setup", *HOSTS]) == 0
        assert login() == ("grapevine-member", own.read_text().strip())
    assert own.read_text() != clients.read_text()
    own.unlink()  # as in a directory of 0.6.0
    assert main(["setup"]) == 0
    assert login() == ("", clients.read_text().strip())


@pytest.mark.parametrize(
    ("words", "reason"),
    [
        ("root@10.0.0.4", "without a user or a port"),
        ("10.0.0.4:7000", "without a user or a port"),
        ("../elsewhere", "HOST=ZONE"),
        ("10.0.0.256", "HOST=ZONE"),
        ("10.0.0.4=", "a zone has"),
        ("10.0.0.4,10.0.0.4", "named twice"),
        ("0.0.0.0", "at which the others reach it"),
        ("localhost", "at which the others reach it"),
        ("fd00::1", "all need IPv4 or all IPv6"),
        ("tls", "has that name"),
        ("--without 10.0.0.9", "no such machine"),
        ("--compose", "cannot have both"),
        ("--nodes 0", "choose 1 to"),
        ("--port 7100", "use a new --dir"),
        ("--wheel absent.whl", "not a wheel"),
        ("--set maxmemory=2Gi", "write 2gb"),
        ("--set requirepass=secret", "the file `password`"),
        ("--set bind=0.0.0.0", "list of machines"),
        ("--set write-durability=fsync", "needs appendonly yes"),
        ("--set appendfilename=\udcff", "cannot hold the value"),
        ("--set router-database=1 --set router-proxy-port=0", "needs router-mode proxy"),
        ("--set router-proxy-port=7000", "has that port"),
        ("--set spread-databases=1", "grapevine config set"),
        ("--set http-port=6999", "6999 to 7001"),
        ("--dir new", "name either the machines"),
        ("--dir new 10.0.0.1 --port 60000", "no room for its bus"),
        ("--dir new 10.0.0.1 --router-port 17001", "collides"),
        ("--dir new --subnet 10.0.0.0/29", "room for 6 nodes"),
        ("--dir . 10.0.0.1", "has other files"),
    ],
)
@pytest.mark.extended
def test_bad_input_changes_nothing(tmp_path, capsys, words, reason):
    assert main(["setup", *HOSTS]) == 0
    before = files_of(tmp_path)
    assert main(["setup", *words.split()]) == 1
    assert reason in capsys.readouterr().err
    assert files_of(tmp_path) == before


@pytest.mark.parametrize(
    ("lines", "reason"),
    [
        ("user shop on >secret ~shop:* +@raed", "Unknown command or category"),
        ("user shop on (~a +get", "Unmatched parenthesis"),
        ("user shop on\nuser shop off", "Duplicate user"),
        ("user shop on\naclfile users.acl", "keep them in one"),
        ("rename-command flushal x", "no command 'flushal'"),
        ("rename-commands get set", "is taken"),
    ],
)
def test_lines_that_no_node_would_start_with_are_refused(tmp_path, capsys, lines, reason):
    (tmp_path / "cluster").mkdir()
    (tmp_path / "cluster/shared.conf").write_text(lines)
    assert main(["setup", *HOSTS]) == 1
    assert reason in capsys.readouterr().err
    assert [each.name for each in (tmp_path / "cluster").iterdir()] == ["shared.conf"]


def test_what_set_gives_is_still_there_after_the_next_run(tmp_path):
    (tmp_path / "cluster").mkdir()
    (tmp_path / "more.conf").write_text("save 1 1\n")
    (tmp_path / "cluster/shared.conf").write_text("\tlua-time-limit\t7\ninclude more.conf\nuser o off\n")
    settings = ("user=o on >p ~o'brien:* +get", "save=9 9", "busy-reply-threshold=8", "dbfilename= a  b ")
    assert main(["setup", *HOSTS, *(f"--set={each}" for each in settings)]) == 0
    assert main(["setup"]) == 0
    config = Config.load(tmp_path / "cluster/10.0.0.1/etc/7000.conf")
    assert [config.show(name) for name in ("save", "lua-time-limit", "dbfilename")] == ["9 9", "8", " a  b "]
    assert config.user_lines == ["o on >p ~o'brien:* +get"]


@pytest.mark.parametrize("name", ["password", "tls/ca.crt", "tls/ca.key", "tls/gossip.keys"])
def test_a_lost_secret_is_not_replaced(tmp_path, capsys, name):
    assert main(["setup", *HOSTS]) == 0
    (tmp_path / "cluster" / name).unlink()
    assert main(["setup"]) == 1
    assert f"{name} is missing" in capsys.readouterr().err


def test_each_container_has_the_address_and_the_file_that_its_service_names(tmp_path):
    assert main(["setup", "--compose", "--subnet", "10.9.0.0/24"]) == 0
    services = yaml.safe_load((tmp_path / "cluster/compose.yaml").read_text())["services"]
    assert len(services) == 7
    for name, service in services.items():
        file = tmp_path / service["command"][3].replace("/etc/grapevine", "cluster/containers")
        config = Config.load(file)
        assert name == f"{service['command'][1]}-{config.integer('tls-port')}"
        assert config.text("bind") == service["networks"]["default"]["ipv4_address"]
        assert (stat.S_IMODE(file.stat().st_mode), str(file.stat().st_gid)) == (
            0o640,
            service["group_add"][-1],
        )


def test_only_nodes_get_tiering_and_only_in_their_own_directories(tmp_path, capsys):
    def setup(*settings):
        return main(["setup", *HOSTS, *(f"--set={each}" for each in ("tiering-max-bytes=1gb", *settings))])

    assert setup("tiering-dir=/mnt/ssd", "maxmemory=1gb") != 0
    assert "Use a relative path" in capsys.readouterr().err
    assert setup("tiering-dir=tier") != 0
    assert "needs maxmemory" in capsys.readouterr().err
    assert setup("tiering-dir=tier", "maxmemory=1gb") == 0
    files = [tmp_path / "cluster/10.0.0.2/etc" / f"{name}.conf" for name in ("router-6379", 7000, 7001)]
    assert [Config.load(each).text("tiering-dir") for each in files] == ["", "tier", "tier"]


@pytest.mark.parametrize("mark", ["\ufeff", "\udcff\udcfe"])
def test_a_list_of_hosts_may_come_from_any_editor(tmp_path, mark):
    assert main(["setup", f"{mark}10.0.0.1\r", "10.0.0.2\r", "10.0.0.3\r"]) == 0
    assert (tmp_path / "cluster/10.0.0.1/provision").exists()


def test_an_invisible_character_in_a_host_is_shown(capsys):
    assert main(["setup", "10.0.0.1\u200b"]) == 1
    assert "\\u200b" in "".join(capsys.readouterr())


def test_an_empty_password_is_reported_and_exported_variables_reach_systemd(tmp_path, capsys):
    place = tmp_path / "cluster"
    place.mkdir()
    (place / "password").write_text("\n")
    (place / "environment").write_bytes(b'export AWS_REGION="a b"\r\n  export B=export c=d\r\nexport=1\r\n')
    assert main(["setup", *HOSTS]) == 0
    assert "is empty, so it gets a new random password" in " ".join("".join(capsys.readouterr()).split())
    assert (place / "10.0.0.1/etc/environment").read_text() == 'AWS_REGION="a b"\nB=export c=d\nexport=1\n'


def test_the_routers_of_a_machine_share_its_ports_and_one_vote(tmp_path, capsys):
    assert main(["setup", *HOSTS, "--routers", "3"]) == 0
    assert main(["setup"]) == 0
    place = tmp_path / "cluster/10.0.0.2"
    names = ("tls-port", "router-proxy-port", "router-own-port", "cluster-port", "router-votes")
    configs = [Config.load(place / f"etc/router-{port}.conf") for port in (6379, 6401, 6402)]
    assert [" ".join(map(each.show, names)) for each in configs] == [
        "6379 6378 6400 0 yes", "6379 6378 6401 16401 no", "6379 6378 6402 16402 no",
    ]  # fmt: skip
    assert "grapevine-router@6402.service" in (place / "units").read_text()
    assert json.loads((tmp_path / "cluster/setup.json").read_text())["format"] == 3

    assert main(["setup", "--routers", "1"]) == 0
    assert "grapevine scale --routers 1" in capsys.readouterr().out
    assert [each.name for each in place.glob("etc/router-*")] == ["router-6379.conf"]
    assert Config.load(place / "etc/router-6379.conf").integer("router-own-port") == 0
    assert "routers" not in json.loads((tmp_path / "cluster/setup.json").read_text())


@pytest.mark.parametrize("words", [["--compose"], [*HOSTS, "--port", "6401"]])
def test_routers_that_cannot_share_ports_are_refused(capsys, words):
    assert main(["setup", *words, "--routers", "2"]) == 1
    assert "--routers 2" in capsys.readouterr().err


def test_the_routers_container_may_have_a_nodes_port_for_sentinel():
    assert main(["setup", "--compose", "--set", "sentinel-port=7001"]) == 0


def test_only_a_host_with_just_an_application_has_no_vote(tmp_path, capsys):
    place = tmp_path / "cluster"
    place.mkdir()
    (place / "environment").write_text("AWS_REGION=here\n")
    assert main(["setup", "--drop-in", *HOSTS[:2], "--app-host", "10.0.0.2,10.0.0.4"]) == 0
    assert "fewer than 3 zones" in capsys.readouterr().out
    assert main(["setup", "--witness", "10.0.0.3", "--set", "sentinel-port=26379"]) == 0
    assert "fewer than 3 zones" not in capsys.readouterr().out

    names = ("zone", "port", "router-local-port", "router-votes", "sentinel-port")
    configs = [Config.load(place / f"10.0.0.{number}/etc/router-6379.conf") for number in range(1, 5)]
    assert [" ".join(map(each.show, names)) for each in configs] == [
        "10.0.0.1 0 0 yes 26379", "b 0 6379 yes 26379", "10.0.0.3 0 0 yes 26379", "10.0.0.4 0 6379 no 0",
    ]  # fmt: skip
    for host in ("10.0.0.3", "10.0.0.4"):
        assert (place / host / "units").read_text() == "grapevine-router@6379.service\n"
        assert (place / host / "etc/environment").read_text() == ""

    assert main(["setup", "--routers", "2", "--app-port", "6000"]) == 0
    configs = map(Config.load, (place / "10.0.0.4/etc").glob("*.conf"))
    assert [" ".join(map(each.show, names)) for each in configs] == ["10.0.0.4 0 6000 no 0"] * 2


@pytest.mark.parametrize("more", [{}, {"tls_names": ["a.example"], "format": 2}, {"routers": 2, "format": 3}])
def test_an_older_format_becomes_4_only_while_a_host_needs_that(tmp_path, more):
    file = tmp_path / "cluster/setup.json"
    older = {"zones": {"10.0.0.1": "a"}, "subnet": "", "nodes": 2, "port": 7000, "router_port": 6379, **more}
    assert main(["setup", "10.0.0.1"]) == 0
    file.write_text(json.dumps(older))

    assert main(["setup", "--app-host", "10.0.0.4=x"]) == 0
    added = {"format": 4, "witnesses": {}, "app_hosts": {"10.0.0.4": "x"}, "app_port": 6379}
    assert json.loads(file.read_text()) == older | added

    assert main(["setup", "--without", "10.0.0.4"]) == 0
    assert json.loads(file.read_text()) == older
    assert not (tmp_path / "cluster/10.0.0.4").exists()


@pytest.mark.parametrize(
    ("words", "reason"),
    [
        ("--compose --app-host 10.0.0.4", "describes one host"),
        ("--app-host 10.0.0.4", "name either the machines"),
        ("10.0.0.1 --witness 10.0.0.1", "cannot both"),
        ("10.0.0.1 --app-host tls", "has that name"),
        ("10.0.0.1 --app-port 6000", "name one with"),
        ("10.0.0.1 --app-host 10.0.0.4 --set router-proxy-port=0", "needs a proxy"),
        ("10.0.0.1 --set router-local-port=6379", "use --app-host"),
        ("10.0.0.1 --set sentinel-port=7000", "has that port"),
    ],
)
def test_routers_that_could_not_serve_are_refused(tmp_path, capsys, words, reason):
    assert main(["setup", *words.split()]) == 1
    assert reason in " ".join(capsys.readouterr().err.split())
    assert not (tmp_path / "cluster").exists()


def write_redis_conf(place, more=""):
    authority = Authority(place, "ca")
    certificate, key = authority.vouch("server")
    lines = (
        f"tls-port 6379\ntls-cert-file {certificate}\ntls-key-file {key}\ntls-ca-cert-file {authority.file}"
    )
    (place / "redis.conf").write_text(f"{lines}\nunixsocket /run/r.sock\nmaxmemory 1gb\n{more}\n")


def test_only_the_named_host_gets_a_redis_conf_and_keeps_it(tmp_path, capsys):
    write_redis_conf(tmp_path)
    assert main(["setup", "--drop-in", *HOSTS, "--app-host", "10.0.0.4", "--app-config", "redis.conf"]) == 0
    assert "use TLS port 6379, /run/r.sock on 10.0.0.4" in capsys.readouterr().out
    (tmp_path / "redis.conf").unlink()
    assert main(["setup", "--app-host", "10.0.0.5"]) == 0

    etc = tmp_path / "cluster/10.0.0.4/etc"
    assert list(tmp_path.rglob("app.key")) == [etc / "app.key"]
    names = ("port", "tls-key-file", "tls-auth-clients", "maxmemory")
    assert list(map(Config.load(etc / "app.conf").show, names)) == ["0", "/etc/grapevine/app.key", "yes", "0"]
    assert Config.load(etc / "router-6379.conf").integer("router-local-port") == 0

    assert main(["setup", "--without", "10.0.0.4", "--app-host", "10.0.0.4"]) == 0
    assert list(etc.glob("app*")) == []
    assert Config.load(etc / "router-6379.conf").integer("router-local-port") == 6379


@pytest.mark.parametrize(
    ("words", "line", "reason"),
    [
        ("--drop-in", "", "name it with --app-host"),
        ("--app-host 10.0.0.4", "", "made with --drop-in"),
        ("--drop-in --app-host 10.0.0.4", "bind *", "the cluster has port 6379"),
        ("--drop-in --app-host 10.0.0.4", "unixsocket r.sock", "absolute path"),
        ("--drop-in --app-host 10.0.0.4", "unixsocket '/a b'", "only letters"),
        ("--drop-in --app-host 10.0.0.4", "tls-key-file gone.key", "tls-key-file"),
    ],
)
def test_a_redis_conf_that_no_router_could_follow_is_refused(tmp_path, capsys, words, line, reason):
    write_redis_conf(tmp_path, line)
    assert main(["setup", *HOSTS, "--app-config", "redis.conf", *words.split()]) == 1
    assert reason in " ".join(capsys.readouterr().err.split())
    assert not (tmp_path / "cluster").exists()
