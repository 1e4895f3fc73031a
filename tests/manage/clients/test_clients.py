"""Real tools against a real manager that checks signatures.

`make suite NAME=awsclients` runs them. A missing tool is skipped.

The tools know AWS's addresses, so each test runs in a network namespace with only loopback. That needs root.
Only the commands that download libraries run outside it.

Terraform downloads its provider, unless TF_CLI_ARGS_init=-plugin-dir=DIR names a copy.
conda-forge's terraform-provider-aws has one in plugins/.
"""

import json
import os
import shutil
import subprocess
from functools import partial
from pathlib import Path

import pytest

from chaos import hosts
from tests.manage.local import AWS_GUARDS, KEY, SECRET, running_manager
from tests.manage.subscriber import received_messages

pytestmark = [pytest.mark.aws_clients, pytest.mark.slow]
REGION = "us-east-1"


def run_in(work: Path, line: str, *, launcher=(), environment=None) -> str:
    """Runs a command line, and returns its output."""
    words = line.split()
    if shutil.which(words[0]) is None:
        pytest.skip(f"{words[0]} is not installed")

    command = [*launcher, *words]
    done = subprocess.run(command, cwd=work, env=environment, capture_output=True, text=True, check=False)
    assert done.returncode == 0, f"{line}\n{done.stdout[-30000:]}{done.stderr[-6000:]}"
    return done.stdout


@pytest.fixture
def work(tmp_path: Path) -> Path:
    """A copy of this folder."""
    return shutil.copytree(Path(__file__).parent, tmp_path / "work")


@pytest.fixture
def offline():
    """Moves the test into its namespace. Yields the path of the namespace that it has left."""
    name = hosts.name(hosts.HUB)
    try:
        hosts.ip("netns", "add", name)
    except OSError, subprocess.CalledProcessError:
        pytest.skip("needs iproute2, and root for a network namespace")

    try:
        with open("/proc/thread-self/ns/net", "rb") as outside, hosts.inside(hosts.HUB):
            hosts.ip("link", "set", "lo", "up")
            yield f"/proc/{os.getpid()}/fd/{outside.fileno()}"
    finally:
        hosts.ip("netns", "del", name)


@pytest.fixture
def download(work: Path, offline: str):
    """Runs a command line in the machine's network, without the developer's credentials."""
    environment = {name: value for name, value in os.environ.items() if not name.startswith("AWS_")}
    environment |= AWS_GUARDS | {"CHECKPOINT_DISABLE": "1"}
    return partial(run_in, work, launcher=("nsenter", f"--net={offline}"), environment=environment)


@pytest.fixture
def manager(tmp_path: Path, offline: str):
    with running_manager(tmp_path / "managed", "--region", REGION, "--other-region", "us-west-2") as running:
        yield running


@pytest.fixture
def run(work: Path, manager):
    """Runs a command line that may call the manager, and returns its output."""
    environment = os.environ | {
        "AWS_ACCESS_KEY_ID": KEY, "AWS_SECRET_ACCESS_KEY": SECRET, "AWS_DEFAULT_REGION": REGION,
        "AWS_ENDPOINT_URL": manager.url, "TF_VAR_url": manager.url, "CHECKPOINT_DISABLE": "1",
        "TF_VAR_port": str(manager.cache_port),
    }  # fmt: skip
    return partial(run_in, work, environment=environment)


def test_the_tools_have_only_loopback(run) -> None:
    assert [link["ifname"] for link in json.loads(run("ip -json link show up"))] == ["lo"]


def test_a_download_gets_the_guards_and_no_credentials(request, monkeypatch) -> None:
    monkeypatch.setenv("AWS_SECRET_ACCESS_KEY", SECRET)
    variables = request.getfixturevalue("download")("env").splitlines()
    assert dict(each.split("=", 1) for each in variables if each.startswith("AWS_")) == AWS_GUARDS


def test_terraform_finds_nothing_to_do_after_each_apply(download, run) -> None:
    download("terraform init")
    for changed, added in (("false", "0 changed, 0 destroyed"), ("true", " 0 added")):
        options = f"-no-color -parallelism=20 -var changed={changed}"
        assert added in run(f"terraform apply -auto-approve {options}")
        assert "No changes" in run(f"terraform plan -detailed-exitcode {options}")
    run(f"terraform destroy -auto-approve {options}")


def test_terraform_destroys_a_global_datastore(download, run) -> None:
    download("terraform -chdir=global_datastore init")
    run("terraform -chdir=global_datastore apply -auto-approve -no-color")
    run("terraform -chdir=global_datastore plan -detailed-exitcode -no-color")
    assert "4 destroyed" in run("terraform -chdir=global_datastore destroy -auto-approve -no-color")


def test_the_life_of_a_group_with_the_go_sdk(download, run) -> None:
    download("go mod tidy")
    assert run("go run .").splitlines() == ["[go-001 go-002]", "available"]


def test_the_life_of_a_group_with_the_java_sdk(download, run, manager, tmp_path: Path) -> None:
    download("mvn -q -B dependency:copy-dependencies -DoutputDirectory=lib")
    assert run("java -cp lib/* Life.java").splitlines() == ["[java-001, java-002]", "available"]
    messages = [
        each for version in "12" for each in received_messages(manager.client("sns", REGION), version)
    ]
    (tmp_path / "messages").write_text(
        "\n".join(map(json.dumps, [*messages, messages[0] | {"Message": "forged"}]))
    )
    verdicts = run(f"java -cp lib/* Verify.java ../messages {messages[0]['SigningCertURL']}")
    assert verdicts.split() == ["true"] * 6 + ["false"]


def test_the_life_of_a_group_with_the_aws_cli(run) -> None:
    aws, which = "aws --output text elasticache", "--replication-group-id cli"
    about = "--replication-group-description CLI --cache-node-type cache.t4g.micro"
    run(f"{aws} create-replication-group {which} {about}")
    run(f"{aws} wait replication-group-available {which}")
    run(f"{aws} create-cache-cluster {which} --cache-cluster-id reader")
    run(f"{aws} wait cache-cluster-available --cache-cluster-id reader")
    members = run(f"{aws} describe-replication-groups --query ReplicationGroups[0].MemberClusters")
    assert members.split() == ["cli-001", "reader"]
    run(f"{aws} delete-replication-group {which}")
    run(f"{aws} wait replication-group-deleted {which}")
