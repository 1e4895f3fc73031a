"""`grapevine chaos` as a user runs it, at one shard with a password and TLS."""

import json
import os
import pty
import shlex
import signal
import subprocess
from contextlib import contextmanager
from pathlib import Path

import pytest

from chaos.launching import AttachedProcess
from chaos.lifecycle import machine
from deploy.local.spawn import grapevine_argv
from tests.cluster.local import grapevine, running_cluster
from tests.support.waiting import wait_until

pytestmark = [pytest.mark.slow, pytest.mark.extended]


@pytest.fixture(scope="module")
def running(tmp_path_factory):
    with running_cluster(tmp_path_factory.mktemp("drill"), shards=1) as cluster:
        yield cluster


@pytest.fixture
def cluster(running):
    running.node(running.primaries()[0].port).flushall()
    return running


def chaos(cluster, scenario, *words):
    return grapevine("chaos", scenario, "--dir", str(cluster.directory), *words)


def start(cluster, scenario, *words, **options):
    argv = grapevine_argv(["chaos", scenario, "--dir", str(cluster.directory), *words])
    return AttachedProcess(argv, stdout=subprocess.PIPE, stderr=subprocess.STDOUT, **options)


def key_count(cluster):
    return cluster.node(cluster.primaries()[0].port).dbsize()


@contextmanager
def set_locally(node, name, value):
    before = node.config_get(name)[name]
    node.config_set(name, value)
    try:
        yield
    finally:
        node.config_set(name, before)


def state_of(pid):
    try:
        return Path(f"/proc/{pid}/stat").read_text().rpartition(")")[2].split()[0]
    except OSError:
        return "Z"


def children_of(pid):
    lists = [each.read_text() for each in Path(f"/proc/{pid}").glob("task/*/children")]
    return [int(each) for each in " ".join(lists).split()]


@pytest.mark.parametrize("number", [signal.SIGTERM, signal.SIGHUP, signal.SIGINT, signal.SIGKILL])
def test_a_signal_ends_the_freeze(cluster, number):
    victim = cluster.pid(cluster.primaries()[0].port)
    with start(cluster, "freeze-primary", "--for-ms", "60000") as process:
        wait_until(lambda: state_of(victim) == "T", "the freeze")
        process.send_signal(number)
        output = process.communicate(timeout=30)[0]

    if number == signal.SIGKILL:
        wait_until(lambda: state_of(victim) != "T", "the end of the freeze", within_s=10)
    else:
        assert (process.returncode, state_of(victim) == "T") == (3, False), output
        assert output.endswith("Ended early: interrupted\n")


@pytest.mark.parametrize("number", [signal.SIGTERM, signal.SIGKILL])
def test_a_signal_ends_the_busy_loops(cluster, number):
    with start(cluster, "stutter", "--seconds", "600", "--busy", "1") as process:
        wait_until(lambda: key_count(cluster), "the first write")
        children = children_of(process.pid)
        process.send_signal(number)
        process.communicate(timeout=30)

    assert children
    wait_until(lambda: {state_of(each) for each in children} == {"Z"}, "their end", within_s=10)
    assert process.returncode == (3 if number == signal.SIGTERM else -number)


@pytest.mark.parametrize(
    ("scenario", "rule", "text"),
    [
        ("kill-primary", "-set", "takes no write"),
        ("hand-over", "-get", "takes no read"),
        ("stutter", "-client|info", "CLIENT INFO"),
        ("freeze-primary", "-client|info", "CLIENT INFO"),
        ("hand-over", "-cluster|failover", "refuses CLUSTER FAILOVER"),
    ],
)
def test_a_dry_run_is_refused_as_the_run_is_and_neither_writes(cluster, scenario, rule, text):
    cluster.node(cluster.port).execute_command("ACL", "SETUSER", "few", "on", ">word", "~*", "+@all", rule)
    login = ("--user", "few", "-a", "word")
    runs = [chaos(cluster, scenario, *login, *more) for more in (["--dry-run"], [])]

    assert [(each.returncode, text in each.stderr) for each in runs] == [(2, True)] * 2, runs
    assert key_count(cluster) == 0


@pytest.mark.parametrize("rule", ["+del", "-del"])
def test_a_run_deletes_its_own_keys_or_says_that_they_stay(cluster, rule):
    cluster.node(cluster.port).execute_command("ACL", "SETUSER", "tidy", "on", ">word", "~*", "+@all", rule)
    cluster.node(cluster.primaries()[0].port).set("chaos:mine", "kept")
    done = chaos(cluster, "hand-over", "--rounds", "1", "--user", "tidy", "-a", "word")

    assert (done.returncode, "stay until they expire" in done.stdout + done.stderr) == (0, rule == "-del")
    assert (key_count(cluster) == 1) == (rule == "+del")


@pytest.mark.parametrize(("answer", "status"), [("no", 2), ("yes", 0)])
def test_at_a_terminal_it_names_the_victim_and_asks(cluster, answer, status):
    victim, (keyboard, terminal) = cluster.primaries()[0], pty.openpty()
    with open(keyboard, "wb", buffering=0) as typed, open(terminal) as stdin:
        typed.write(f"{answer}\n".encode())
        with start(cluster, "hand-over", "--rounds", "1", stdin=stdin) as process:
            output = process.communicate(timeout=60)[0]

    assert process.returncode == status, output
    assert f"round 1: {victim}, the primary of shard 1\nGo on? Type yes: " in output
    assert (cluster.primaries() != [victim], key_count(cluster)) == (answer == "yes", 0)


@pytest.mark.parametrize(
    ("scenario", "words"),
    [
        ("kill-primary", ("--rounds", "1")),
        ("freeze-primary", ("--rounds", "1", "--for-ms", "100")),
        ("hand-over", ("--rounds", "1")),
        ("stutter", ("--seconds", "1", "--busy", "0")),
    ],
)
def test_a_gap_above_the_bound_fails_the_run(cluster, scenario, words):
    run = chaos(cluster, scenario, *words, "--max-gap-ms", "1", "--json")

    assert run.returncode == 1, run.stderr
    assert "the bound is 1 ms" in json.loads(run.stdout)["failures"][0]


def test_a_loss_that_only_the_last_check_finds_shows_in_its_row(cluster):
    with start(cluster, "hand-over", "--rounds", "2", "--json") as process:
        wait_until(lambda: key_count(cluster), "the first write")
        key = cluster.node(cluster.primaries()[0].port).randomkey()
        assert any(line.startswith("round 2 of 2") for line in process.stdout)
        process.send_signal(signal.SIGSTOP)
        try:
            assert cluster.node(cluster.proxy_port).delete(key) == 1
        finally:
            process.send_signal(signal.SIGCONT)
        output = process.stdout.read()

    report = json.loads(output[output.index("{\n") :])
    assert (process.returncode, report["missing_keys"]) == (1, [key.decode()])
    assert [len(each["missing"]) for each in report["rounds"]] == [1, 0]


def test_a_successor_that_refuses_all_writes_fails_the_run(cluster):
    (replica,) = set(cluster.ports) - {cluster.primaries()[0].port}
    with set_locally(cluster.node(replica), "min-replicas-to-write", 5):
        run = chaos(cluster, "hand-over", "--rounds", "2", "--whole-limit-s", "6", "--max-gap-ms", "6000")

    assert run.returncode == 1, run.stdout + run.stderr
    assert ("NOREPLICAS" in run.stdout, "round 2 of 2" in run.stdout) == (True, False)


def test_the_finished_rounds_are_judged_even_without_a_last_check(cluster):
    with start(cluster, "hand-over", "--rounds", "9", "--max-gap-ms", "1") as process:
        assert any(line.startswith("round 2 of 9") for line in process.stdout)
        for number in (signal.SIGSTOP, signal.SIGINT, signal.SIGTERM, signal.SIGCONT):
            process.send_signal(number)
        output = process.stdout.read()

    assert process.returncode == 1, output
    assert "The last check could not be made" in output
    assert "FAILED: round 1: " in output


def test_a_loss_of_an_unfinished_round_is_in_no_other_row(cluster):
    with start(cluster, "hand-over", "--rounds", "9", "--writers", "1", "--json") as process:
        assert any(line.startswith("round 2 of 9") for line in process.stdout)
        process.send_signal(signal.SIGSTOP)
        try:
            proxy = cluster.node(cluster.proxy_port)
            key = sorted(proxy.keys(), key=lambda each: int(each.rpartition(b":")[2]))[-3]
            assert proxy.delete(key) == 1
        finally:
            process.send_signal(signal.SIGTERM)
            process.send_signal(signal.SIGCONT)
        output = process.stdout.read()

    report = json.loads(output[output.index("{\n") :])
    assert (report["missing_keys"], report["rounds"][0]["missing"]) == ([key.decode()], [])


def test_evicted_keys_do_not_prove_a_loss(cluster):
    first, second = map(cluster.node, cluster.ports)
    limit = max(each.info("memory")["used_memory"] for each in (first, second)) + (1 << 20)
    with set_locally(first, "maxmemory", limit), set_locally(second, "maxmemory", limit):
        run = chaos(cluster, "hand-over", "--rounds", "1", "--value-bytes", "65536", "--rate", "50")

    assert run.returncode == 3, run.stdout + run.stderr
    assert "have evicted" in run.stdout.splitlines()[-1]
    assert "this cluster evicts keys" in chaos(cluster, "hand-over", "--dry-run").stdout


def test_the_answer_does_not_count_for_another_victim(cluster):
    (replica,) = set(cluster.ports) - {cluster.primaries()[0].port}
    keyboard, terminal = pty.openpty()
    with (
        open(keyboard, "wb", buffering=0) as typed,
        open(terminal) as stdin,
        start(cluster, "freeze-primary", "--rounds", "1", "--for-ms", "10", stdin=stdin) as process,
    ):
        assert any("round 1: " in line for line in process.stdout)
        cluster.node(replica).execute_command("CLUSTER", "FAILOVER")
        wait_until(lambda: cluster.primaries()[0].port == replica, "the failover")
        typed.write(b"yes\n")
        output = process.stdout.read()

    assert (process.returncode, "no longer a primary" in output, key_count(cluster)) == (2, True, 0), output


def test_a_hand_over_prefers_a_replica_that_may_take_over(tmp_path):
    with running_cluster(tmp_path, shards=1, replicas=2) as cluster:
        barred, other = sorted(set(cluster.ports) - {cluster.primaries()[0].port})
        cluster.node(barred).config_set("replica-priority", 0)
        run = chaos(cluster, "hand-over", "--rounds", "1", "--rate", "5", "--writers", "1")

        assert (run.returncode, cluster.primaries()[0].port) == (0, other), run.stdout + run.stderr


@pytest.mark.skipif(os.geteuid() != 0, reason="a namespace of processes needs root")
def test_a_script_needs_yes_for_other_nodes_behind_a_loopback_address(tmp_path):
    """As at the router of an application's host."""
    program, host = shlex.join(grapevine_argv([])), machine.OTHER_HOST
    settings = f"--set bind=0.0.0.0 --set protected-mode=no --set cluster-announce-ip={host}"
    script = (
        f"ip address add {host}/32 dev lo && {program} up --detach --shards 1 --port 7000 {settings}"
        f" && {program} chaos hand-over --port 7000 --rounds 1"
    )
    words = machine.private(["sh", "-c", script])
    run = subprocess.run(
        words,
        cwd=tmp_path,
        stdin=subprocess.DEVNULL,
        capture_output=True,
        text=True,
        timeout=120,
        check=False,
    )

    assert (run.returncode, "add --yes" in run.stderr) == (2, True), run.stdout + run.stderr


def test_the_report_outlasts_a_closed_terminal(cluster):
    screen, terminal = pty.openpty()
    argv = grapevine_argv(["chaos", "hand-over", "--dir", str(cluster.directory), "--rounds", "9", "--json"])
    with AttachedProcess(argv, stdout=subprocess.PIPE, stderr=terminal) as process:
        os.close(terminal)
        wait_until(lambda: key_count(cluster), "the first write")
        os.close(screen)
        process.send_signal(signal.SIGHUP)
        report = json.loads(process.communicate(timeout=60)[0])

    assert (report["ended_early"], report["unread"]) == ("interrupted", "")


@pytest.mark.long
@pytest.mark.failure_detection
@pytest.mark.parametrize("scenario", ["freeze-primary", "kill-primary"])
def test_a_cluster_that_never_fails_over_fails_the_run(tmp_path, scenario):
    with running_cluster(tmp_path, shards=1, settings=("cluster-replica-no-failover=yes",)) as cluster:
        run = chaos(cluster, scenario, "--rounds", "1")

    assert run.returncode == 1, run.stdout + run.stderr
    assert run.stdout.splitlines()[-1].startswith("FAILED: round 1: ")


@pytest.mark.long
@pytest.mark.failure_detection
def test_a_cluster_that_fails_over_too_soon_fails_the_stutter(tmp_path):
    with running_cluster(tmp_path, shards=1, settings=("failover-patience-ms=0",)) as cluster:
        run = chaos(cluster, "stutter", "--for-ms", "6000", "--seconds", "8", "--busy", "0", "--seed", "1")

    assert run.returncode == 1, run.stdout + run.stderr
    assert "without cause" in run.stdout.splitlines()[-1]


@pytest.mark.long
@pytest.mark.parametrize(
    ("words", "begun", "status"),
    [
        (["sim", "--count", "100000"], "seed 1 ", 130),
        (["lifecycle", "--minutes", "60"], "seed ", 130),
        (["soak", "--minutes", "60"], "running for ", 3),
    ],
    ids=lambda each: each[0] if isinstance(each, list) else "",
)
def test_sigterm_leaves_nothing_of_the_other_commands(tmp_path, words, begun, status):
    def survivors():
        places = (each for each in Path("/proc").glob("[0-9]*/environ") if os.access(each, os.R_OK))
        return [each for each in places if mark in _content(each)]

    mark, scratch = f"TMPDIR={tmp_path}".encode(), tmp_path / "tmp"
    scratch.mkdir()
    options = {"cwd": tmp_path, "env": os.environ | {"TMPDIR": str(scratch)}, "stderr": subprocess.PIPE}
    with AttachedProcess(grapevine_argv(["chaos", *words]), stdout=subprocess.PIPE, **options) as process:
        if not any(line.startswith(begun) for line in process.stdout):
            assert words[0] == "lifecycle"
            pytest.skip(process.stderr.read())
        wait_until(lambda: words[0] == "sim" or len(survivors()) > 5, "its servers", within_s=60)
        process.terminate()
        errors = process.communicate(timeout=60)[1]

    assert (process.returncode, errors) == (status, "")
    wait_until(lambda: not survivors(), "the end of its processes", within_s=10)
    assert list(scratch.glob("grapevine-lifecycle-*")) == []


def _content(path):
    try:
        return path.read_bytes()
    except OSError:  # the process has ended
        return b""
