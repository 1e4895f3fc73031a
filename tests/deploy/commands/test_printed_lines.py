"""The lines that the commands print work as they stand, once the words in capitals are filled in."""

import re
import shlex
from contextlib import ExitStack
from urllib.request import urlopen

import pytest

from client.ports import free_port
from deploy.local.access.certificates import write_certificate
from tests.deploy.commands.shell import Shell
from tests.support.certificates import Authority

pytestmark = [pytest.mark.slow, pytest.mark.extended, pytest.mark.oracle]

USERS = ["user default off", "user app on >secret ~* &* +@all"]
OWN_TLS = [
    "port {}",
    "tls-port {}",
    "tls-cert-file own.crt",
    "tls-key-file own.key",
    "tls-ca-cert-file ca.crt",
]
ACCESS = {
    "none": ("--shards 1 --port 0", []),
    "generated": ("--shards 1 --port 0 --auth --tls --dir 'my cache'", []),
    "users": ("--shards 1 --port 0", USERS),
    "certificates": ("--shards 1 --port 0 --tls --set tls-auth-clients=yes", []),
    "group": ("--cluster-mode disabled --port 0 --set requirepass=secret", []),
    "drop-in": ("--drop-in --port {}", ["port {}", "requirepass secret"]),
    "drop-in-tls": ("--drop-in --port {}", [*OWN_TLS, *USERS]),
}


def with_ports(text):
    return re.sub("{}", lambda _: str(free_port()), text)


def check_clients(shell, printed):
    shell.exports += re.findall(r"export .*", printed)
    commands = re.findall(r"(redis-cli .*?)(?:   \(any client: (.*)\)|   .*)?$", printed, re.MULTILINE)
    assert commands
    for command, url in commands:
        assert shell.run(f"{command} SET a 1") == "OK\n", command
        if url:
            certificate = "".join(command.partition("--cert")[1:])
            line = f"env -u REDISCLI_AUTH redis-cli --no-auth-warning -u {url} {certificate} GET a"
            assert shell.run(line) == "1\n", url

    (python,) = re.findall(r"^Python +(.*)", printed, re.MULTILINE)
    for client in ("r", *re.findall(r"^ +or (.*)", printed, re.MULTILINE)):
        assert shell.run(shlex.join(["python", "-c", f"{python}; print({client}.get('a'))"])) == "b'1'\n"


def check_console(shell, printed):
    with shell.start(re.search(r"browser +(.*)", printed)[1]) as console:
        try:
            with urlopen(console.stdout.readline().strip(), timeout=30) as page:
                assert page.status == 200
        finally:
            console.terminate()


def check_hints_for_tls(shell, port):
    line = f"grapevine status -h 127.0.0.1 -p {port}"
    for hint, option in (
        ("add --tls", "--tls"),
        ("Pass the CA", "--cacert .cluster/tls/ca.crt"),
        ("requires a client certificate", "--cert node.crt --key node.key"),
    ):
        assert hint in shell.run(line, status=1)
        line += f" {option}"
    shell.run(line)


@pytest.mark.parametrize("access", ACCESS)
def test_the_lines_of_a_ready_cluster_work(access, tmp_path):
    options, lines = ACCESS[access]
    shell, authority = Shell(tmp_path), Authority(tmp_path, "ca")
    authority.vouch("own")
    authority.vouch("CLIENT")
    (tmp_path / "redis.conf").write_text(with_ports("\n".join(lines)))

    printed = shell.run(f"grapevine up redis.conf --detach --replicas 0 {with_ports(options)}")
    try:
        password = tmp_path / "my cache/password"
        printed = printed.replace("PASSWORD", password.read_text().strip() if password.exists() else "secret")
        if access == "certificates":
            write_certificate(tmp_path / ".cluster", tmp_path, ["app"])
            printed = printed.replace("CLIENT.", "node.")
            check_hints_for_tls(shell, re.search(r"-c -p (\d+)", printed)[1])

        assert ("--router-port moves them" in printed) == ("--drop-in" in options)
        check_clients(shell, printed.replace("USER", "app"))
        check_console(shell, printed)
        if "--dir" not in options:
            said = shell.run("grapevine backup a.rdb" + " --user app" * ("USER" in printed))
            assert f"target: the cluster in {tmp_path}/.cluster" in said
    finally:
        shell.run(re.search(r"stop it +(.*)", printed)[1])


def test_a_plan_moves_a_whole_database_in_one_piece(tmp_path):
    shell = Shell(tmp_path)
    printed = shell.run("grapevine up --drop-in --detach --replicas 0 --port 0")
    try:
        client = re.search(r"redis-cli -p \d+", printed)[0]
        for database in range(16):
            shell.run(f"{client} -n {database} MSET " + " ".join(f"{each} 1" for each in range(100)))
        plan = shell.run("grapevine scale --shards 3 --dry-run")
    finally:
        shell.run("grapevine down")

    counts = [int(each) for each in re.findall(r"a new node +\d+ +(\d+)", plan)]
    assert sum(counts) > 0
    assert [each % 100 for each in counts] == [0, 0]


def test_pasted_advice_changes_the_cluster_that_it_is_about(tmp_path):
    shell = Shell(tmp_path)
    up = "grapevine up --detach --shards 1 --replicas 0 --no-router --port 0"
    with ExitStack() as stack:
        for way in ("", "--dir 'my cache'"):
            port = re.search(r"-c -p (\d+)", shell.run(f"{up} {way}"))[1]
            stack.callback(shell.run, f"grapevine down {way}")

        for way in ("--dir 'my cache'", f"-u redis://127.0.0.1:{port}"):
            advice = re.search("(grapevine .*) defines one", shell.run(f"grapevine namespace list {way}"))
            shell.run(advice[1])
            shell.run(f"grapevine namespace delete NAME --yes {way}")
        assert "no namespaces" in shell.run("grapevine namespace list")
