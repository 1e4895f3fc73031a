"""An operator's commands: the alphabet, and fixed sequences. `make suite NAME=operator` runs random ones."""

import subprocess
from dataclasses import replace
from random import Random

import pytest

from chaos.lifecycle import machine
from chaos.lifecycle.operator.access_steps import ACCESS_STEPS
from chaos.lifecycle.operator.file_steps import FILE_STEPS
from chaos.lifecycle.operator.look import Look
from chaos.lifecycle.operator.owner import OWNER_HABITS, PLAIN_STEPS, drawn_owner_events
from chaos.lifecycle.operator.owner_steps import OWNER_STEPS
from chaos.lifecycle.operator.run import CHANGING
from chaos.lifecycle.operator.steps import DRAWS, PARAMETERS_LEFT_OUT, first_options
from client.topology import Address
from deploy.commands import table
from deploy.commands.main import build_parser
from deploy.local.spawn import grapevine_argv
from node.config.argument_parser import command_parsers
from node.config.redis_conf import EFFECTIVE_PARAMETERS
from tests.support.peers import SYSTEM, needs
from tests.support.views import node_views

# The runner adds these to any command, but for --tls and the files (test_access_options.py, test_apply.py).
COMMON = "--help --dir --host --port --url --user -a --no-auth-warning --dry-run --yes"
COMMON += " --tls --cacert --cert --key --password-file --file"
LEFT_OUT = {
    "the lifecycle's own events run it": "recover follow enable-cluster",
    "it changes no cluster": "top console completion setup node router pod manage chaos bench",
    "another kind of cluster, with its own tests": "up--engine up--nodes up--threads up--zones"
    " up--cluster-mode up--primary-port up--reader-port up--sentinel-port up--memcached-port scale--nodes"
    " up--at-rest-encryption up--no-restart up--log-bytes-max up--restore",
    "it needs several machines (test_machine_routines.py)": "drain remove",
    "tests/machines/test_apply.py": "apply",
    "tests/machines/test_apply_team.py": "down--delete",
    "tests/deploy/backups/test_missing_keys.py": "restore--missing-only restore--match",
    "it is --set from a file": "up--config restart--config",
    "it needs processes that no launcher has": "restart--exec rebalance--use-empty",
    "it runs until Ctrl-C": "scale--auto scale--min scale--max scale--memory scale--load scale--after"
    " scale--cool-down",
    "tests/cluster/test_closed_by_default.py": "seal",
    "tests/cluster/test_top.py": "disconnect",
    "tests/cluster/test_database_kind.py": "database",
    "tests/cluster/test_scale.py": "scale--ending",
    "tests/cluster/test_drop_in.py": "up--drop-in",
    "they only name what has replaced them": "up--dump up--no-dump up--keep-dump-path up--no-keep-dump-path",
    "tests/cluster/test_routers.py": "up--routers scale--routers",
    "it needs keys, a store or a log": "backup--encryption-key-file backups--encryption-key-file"
    " backups--no-encryption backups--from restore--encryption-key-file restore--until restore--skip-types",
}


def some_look(rng: Random) -> Look:
    views = node_views([Address("127.0.0.1", port) for port in range(7000, 7004)])
    members = {each.address.port: replace(each) for each in views[: rng.choice((2, 4))]}
    facts = {
        "shape": [len(members) // 4] * 2, "members": list(members), "users": "", "writable": True,
        "settings": rng.choice(({}, {"hz": "5"})), "namespaces": rng.choice(([], [b"shop"])),
        "backups": rng.choice(({}, {"automatic": True})), "open": {True},
    }  # fmt: skip
    values = {"maxclients": "9", "http-port": "0", "appendonly": "yes", "maxmemory": "0"}
    return Look(
        facts | {f"{port} {name}": value for port in members for name, value in values.items()}, members
    )


def test_every_command_that_changes_a_cluster_gets_a_dry_run() -> None:
    assert CHANGING == table.CHANGING


def test_the_steps_use_every_command_and_option_unless_there_is_a_reason() -> None:
    rng, parsers = Random(1), dict(command_parsers(build_parser()))
    lines = [("up", *first_options(rng)) for _ in range(30)]
    for step in filter(None, (draw(rng, some_look(rng)) for draw in DRAWS.values() for _ in range(200))):
        lines += [each.words for each in (*step.actions, *step.opposite) if each.kind == "grapevine"]
    used = set()
    for words in lines:
        name = words[0] if words[0] in parsers else " ".join(words[:2])
        used |= {name, *(name + word for word in words)}
    left_out, unused = " ".join(LEFT_OUT.values()).split(), set()
    for name, parser in parsers.items():
        options = {each.option_strings[-1] for each in parser._actions if each.option_strings}
        if name.split()[0] not in left_out:
            unused |= {name, *(name + each for each in options - {*COMMON.split()})} - used
    assert unused == {each for each in left_out if "--" in each}
    assert all(
        any(row.name.startswith(start) for row in EFFECTIVE_PARAMETERS) for start in PARAMETERS_LEFT_OUT
    )


def test_the_seeds_draw_every_step_and_habit_of_an_owner() -> None:
    drawn = {event.partition(":")[0] for seed in range(400) for event in drawn_owner_events(seed)}
    assert drawn == {*PLAIN_STEPS, *ACCESS_STEPS, *OWNER_HABITS}


def operate(*words: object, person: str = "operator") -> str:
    """Returns the output, which has a line for each command."""
    try:
        machine.check_available()
    except machine.Unavailable as error:
        pytest.skip(str(error))
    command = ["chaos", "lifecycle", f"--{person}", "--shrink-minutes", "0", *map(str, words)]
    done = subprocess.run(grapevine_argv(command), capture_output=True, text=True, check=False)
    assert done.returncode == 0, done.stdout + done.stderr
    return done.stdout


@pytest.mark.slow
@pytest.mark.extended
def test_a_short_sequence() -> None:
    operate(
        "--seed", 1, "--events", "other-ways:0,config_at_once:1,config_get:3,namespace:4,forget:5,scale:6"
    )


@pytest.mark.slow
@pytest.mark.long
def test_a_cluster_whose_setting_refuses_all_writes_starts_and_is_corrected() -> None:
    assert "write-quorum 3" in operate("--seed", 3, "--events", "config_set:115")


@pytest.mark.slow
@pytest.mark.long
def test_a_cluster_that_demands_client_certificates_starts_and_is_corrected() -> None:
    assert "reset tls-auth-clients --dir" in operate("--seed", 10, "--events", "other-ways:0,config_set:1")
    assert "reset" not in operate("--seed", 10, "--events", "config_set:343")


def own(seed: int, *names: str) -> None:
    events = ",".join(f"{name}:{number}" for number, name in enumerate(names))
    operate("--seed", seed, "--events", events, person="owner")


either_server = pytest.mark.parametrize("server", [[], ["drop-in"]], ids=["node", "drop-in"])


@pytest.mark.slow
@pytest.mark.extended
@needs(SYSTEM)
@either_server
def test_an_owners_scripts_see_what_they_see_with_redis(server: list[str]) -> None:
    own(1, *server, "lines", "signals", "rewrite", "edit", "shutdown")


@pytest.mark.slow
@pytest.mark.extended
@needs(SYSTEM)
def test_the_way_back_to_redis_with_a_dump_and_with_an_aof() -> None:
    own(1, "trial_in_place", "way_back", "switch_log", "way_back")


@pytest.mark.slow
@pytest.mark.long
@needs(SYSTEM)
@either_server
def test_each_of_an_owners_steps(server: list[str]) -> None:
    own(2, *server, "short-move", *OWNER_STEPS)


@pytest.mark.slow
@pytest.mark.long
@needs(SYSTEM)
@pytest.mark.parametrize("habits", [[], ["log"]], ids=["dump", "aof"])
def test_each_of_an_owners_habits_with_files(habits: list[str]) -> None:
    own(4, *habits, *sorted(FILE_STEPS, key=lambda name: name == "switch_log"))


@pytest.mark.slow
@pytest.mark.long
@needs(SYSTEM)
@either_server
def test_each_of_an_owners_changes_of_access(server: list[str]) -> None:
    own(1, *server, "users", "network", *ACCESS_STEPS)
