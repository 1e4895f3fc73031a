"""`grapevine setup` writes files that the containers accept, keeps its secrets, and refuses bad input."""

import stat

import pytest
import yaml

from deploy.cli import main
from node.config.config import Config


@pytest.fixture(autouse=True)
def _in_an_empty_directory(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)


def files_of(directory):
    return {path: path.read_bytes() for path in directory.rglob("*") if path.is_file()}


def test_a_later_run_keeps_secrets_options_and_the_users_lines(tmp_path):
    place = tmp_path / "cluster"
    assert main(["setup", "--compose", "--nodes", "3", "--set", "save=60 1", "--set", "hz=5"]) == 0
    secrets = files_of(place / "tls"), (place / "password").read_text()
    with (place / "shared.conf").open("a") as file:
        file.write("# mine\nuser shop on >secret ~shop:* +@all\n")
    assert main(["setup", "--set", "save=9 9"]) == 0
    assert main(["setup"]) == 0

    assert (files_of(place / "tls"), (place / "password").read_text()) == secrets
    assert len(list(place.glob("containers/*.conf"))) == 4
    config = Config.load(place / "containers/7002.conf")
    assert (config.shown()["save"], config.integer("hz")) == ("9 9", 5)
    assert config.user_lines == ["shop on >secret ~shop:* +@all"]
    assert "# mine" in (place / "shared.conf").read_text()


def test_a_prefix_that_is_a_pattern_is_refused_in_the_users_file(tmp_path, capsys):
    assert main(["setup"]) == 0
    shared = tmp_path / "cluster/shared.conf"
    before = shared.read_text()

    shared.write_text(f"{before}namespace a PREFIX sess:*\n")
    assert main(["setup"]) == 1
    assert 'write "sess:"' in " ".join(capsys.readouterr().err.split())

    shared.write_text(f"{before}namespace a LITERAL sess:*\n")
    assert main(["setup"]) == 0
    assert Config.load(tmp_path / "cluster/containers/7000.conf").text("namespace") == "a LITERAL sess:*"


def test_machines_are_sent_to_apply(tmp_path, capsys):
    assert main(["setup", "10.0.0.1"]) == 2
    assert "use grapevine apply" in capsys.readouterr().err

    (tmp_path / "cluster/10.0.0.1").mkdir(parents=True)
    (tmp_path / "cluster/10.0.0.1/units").touch()
    assert main(["setup"]) == 1
    assert "grapevine apply cluster.toml" in capsys.readouterr().err


@pytest.mark.parametrize("password", ['a "b" \\ #c', "#first", "pässword"])
def test_the_users_own_password_is_taken(tmp_path, password):
    (tmp_path / "cluster").mkdir()
    (tmp_path / "cluster/password").write_bytes(f"{password}\r\n".encode("utf-8-sig"))
    assert main(["setup"]) == 0
    assert Config.load(tmp_path / "cluster/containers/7000.conf").text("requirepass") == password


def test_only_a_new_cluster_gives_its_members_a_login_of_their_own(tmp_path):
    def login():
        config = Config.load(tmp_path / "cluster/containers/7000.conf")
        return config.text("masteruser"), config.text("masterauth")

    own, clients = (tmp_path / "cluster" / name for name in ("member-password", "password"))
    for _ in range(2):
        assert main(["setup"]) == 0
        assert login() == ("grapevine-member", own.read_text().strip())
    assert own.read_text() != clients.read_text()
    own.unlink()  # as in a directory of 0.6.0
    assert main(["setup"]) == 0
    assert login() == ("", clients.read_text().strip())


@pytest.mark.parametrize(
    ("words", "reason"),
    [
        ("--nodes 0", "choose 1 to"),
        ("--port 7100", "use a new --dir"),
        ("--set maxmemory=2Gi", "write 2gb"),
        ("--set requirepass=secret", "the file `password`"),
        ("--set bind=0.0.0.0", "list of machines"),
        ("--set write-durability=fsync", "needs appendonly yes"),
        ("--set appendfilename=\udcff", "cannot hold the value"),
        ("--set router-proxy-port=7000", "has that port"),
        ("--set spread-databases=1", "grapevine config set"),
        ("--dir new --port 60000", "too high for its bus"),
        ("--dir new --router-port 17001", "collides"),
        ("--dir new --subnet 10.0.0.0/29", "addresses for 6 nodes"),
        ("--dir .", "has other files"),
    ],
)
@pytest.mark.extended
def test_bad_input_changes_nothing(tmp_path, capsys, words, reason):
    assert main(["setup"]) == 0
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
    assert main(["setup"]) == 1
    assert reason in capsys.readouterr().err
    assert [each.name for each in (tmp_path / "cluster").iterdir()] == ["shared.conf"]


def test_what_set_gives_is_still_there_after_the_next_run(tmp_path):
    (tmp_path / "cluster").mkdir()
    (tmp_path / "more.conf").write_text("save 1 1\n")
    (tmp_path / "cluster/shared.conf").write_text("\tlua-time-limit\t7\ninclude more.conf\nuser o off\n")
    settings = ("user=o on >p ~o'brien:* +get", "save=9 9", "busy-reply-threshold=8", "dbfilename= a  b ")
    assert main(["setup", *(f"--set={each}" for each in settings)]) == 0
    assert main(["setup"]) == 0
    config = Config.load(tmp_path / "cluster/containers/7000.conf")
    assert [config.show(name) for name in ("save", "lua-time-limit", "dbfilename")] == ["9 9", "8", " a  b "]
    assert config.user_lines == ["o on >p ~o'brien:* +get"]


@pytest.mark.parametrize("name", ["password", "tls/ca.crt", "tls/ca.key", "tls/gossip.keys"])
def test_a_lost_secret_is_not_replaced(tmp_path, capsys, name):
    assert main(["setup"]) == 0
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
        return main(["setup", *(f"--set={each}" for each in ("tiering-max-bytes=1gb", *settings))])

    assert setup("tiering-dir=/mnt/ssd", "maxmemory=1gb") != 0
    assert "Use a relative path" in capsys.readouterr().err
    assert setup("tiering-dir=tier") != 0
    assert "needs maxmemory" in capsys.readouterr().err
    assert setup("tiering-dir=tier", "maxmemory=1gb") == 0
    files = [tmp_path / "cluster/containers" / f"{name}.conf" for name in ("router-6379", 7000, 7001)]
    assert [Config.load(each).text("tiering-dir") for each in files] == ["", "tier", "tier"]


def test_an_empty_password_is_reported_and_exported_variables_reach_systemd(tmp_path, capsys):
    place = tmp_path / "cluster"
    place.mkdir()
    (place / "password").write_text("\n")
    (place / "environment").write_bytes(b'export AWS_REGION="a b"\r\n  export B=export c=d\r\nexport=1\r\n')
    assert main(["setup"]) == 0
    assert "is empty, so it gets a new random password" in " ".join("".join(capsys.readouterr()).split())
    assert (place / "containers/environment").read_text() == 'AWS_REGION="a b"\nB=export c=d\nexport=1\n'


def test_the_routers_container_may_have_a_nodes_port_for_sentinel():
    assert main(["setup", "--compose", "--set", "sentinel-port=7001"]) == 0
