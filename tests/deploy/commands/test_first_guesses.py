"""What a user of Redis types first works, or gets the right hint."""

from pathlib import Path

import pytest

from deploy.commands.main import build_parser
from deploy.commands.table import COMMANDS
from node.config.argument_parser import command_parsers
from node.config.redis_conf import EFFECTIVE_PARAMETERS

PARSER = build_parser()


def status_of(line):
    with pytest.raises(SystemExit) as ended:
        PARSER.parse_args(line.split())
    return ended.value.code


@pytest.mark.parametrize(
    ("line", "name", "value"),
    [
        ("up redis.conf --drop-in", "file", Path("redis.conf")),
        ("restore --replace /a.rdb /b.rdb -p 1", "places", [Path("/a.rdb"), Path("/b.rdb")]),
        ("restore --from /a.rdb", "sources", [Path("/a.rdb")]),
        ("backup a.rdb -h cache", "host", "cache"),
        ("config get -h cache hz", "host", "cache"),
        ("-v", "version", True),
    ],
)
def test_a_guess_works(line, name, value):
    assert getattr(PARSER.parse_args(line.split()), name) == value


@pytest.mark.parametrize(
    ("line", "hint"),
    [
        ("stop", "grapevine down?"),
        ("start --port 6380", "grapevine up?"),
        ("BGSAVE", "grapevine backup FILE.rdb?"),
        ("redis.conf", "grapevine up --drop-in redis.conf"),
        ("--requirepass secret", "grapevine up --drop-in"),
        ("-a secret ping", "use redis-cli"),
        ("-h cache -a secret backup a.rdb", "grapevine backup OPTIONS"),
        ("config -h cache set hz 5", "grapevine config set OPTIONS"),
        ("up --maxmemory 1gb --detach", "write --set maxmemory=1gb ("),
        ("up --config a --save 60 1 --hz=5 -p 1", "--set 'save=60 1' --set hz=5 ("),
        ("up a.conf --bind * -::*", "--set 'bind=* -::*'"),
        ("up --hz 5 --requirepass secret", "--set requirepass=PASSWORD"),
        ("up --user app on >secret", "--set 'user=NAME RULES'"),
        ("up -a secret", "--set requirepass=PASSWORD"),
        ("up -u redis://:secret@cache", "--router-port"),
        ("up -h 0.0.0.0", "--set bind=ADDRESS"),
        ("up --daemonize yes", "--detach"),
        ("restart --requirepass secret", "--set requirepass=PASSWORD"),
        ("status --requirepass secret", "-a PASSWORD"),
        ("status --pass secret", "takes a file"),
        ("status cache:7000", "-h HOST -p PORT"),
        ("delete --match a -n 1", "--db N"),
    ],
)
def test_a_guess_gets_its_hint_without_the_password(line, hint, capsys):
    assert status_of(line) == 2

    (said,) = capsys.readouterr().err.splitlines()
    assert hint in said
    assert "secret" not in said


def test_every_parameter_as_an_option_of_up_gets_a_hint(capsys):
    own = dict(command_parsers(PARSER))["up"]
    names = {each.name for each in EFFECTIVE_PARAMETERS if not own.has_option(f"--{each.name}")}
    for name in names - {"zone"}:  # it abbreviates --zones
        assert status_of(f"up --{name} 1") == 2
        assert ": write --" in capsys.readouterr().err, name


def test_a_bare_h_gives_help():
    names = [name for name, _ in command_parsers(PARSER) if COMMANDS[name.split()[0]].module]
    assert {status_of(line) for line in ("-h", "-h status", *(f"{name} -h" for name in names))} == {0}
