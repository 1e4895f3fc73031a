"""Real tools against a real manager that checks signatures (`make awsclients`). A missing tool is skipped.

Terraform downloads its provider, unless TF_CLI_ARGS_init=-plugin-dir=DIR names a copy.
conda-forge's terraform-provider-aws has one in plugins/.
"""

import json
import os
import shutil
import subprocess
from pathlib import Path

import pytest

from tests.manage.local import KEY, SECRET, running_manager
from tests.manage.subscriber import received_messages

pytestmark = [pytest.mark.aws_clients, pytest.mark.slow]
REGION = "us-east-1"


@pytest.fixture
def manager(tmp_path: Path):
    with running_manager(tmp_path / "managed", "--region", REGION, "--other-region", "us-west-2") as running:
        yield running


@pytest.fixture
def run(tmp_path: Path, manager):
    """Runs a command line in a copy of this folder; its output."""
    work = shutil.copytree(Path(__file__).parent, tmp_path / "work")

    def run(line: str) -> str:
        words = line.split()
        if shutil.which(words[0]) is None:
            pytest.skip(f"{words[0]} is not installed")
        done = subprocess.run(words, cwd=work, env=environment, capture_output=True, text=True, check=False)
        assert done.returncode == 0, f"{line}\n{done.stdout[-30000:]}{done.stderr[-6000:]}"
        return done.stdout

    environment = os.environ | {
        "AWS_ACCESS_KEY_ID": KEY, "AWS_SECRET_ACCESS_KEY": SECRET, "AWS_DEFAULT_REGION": REGION,
        "AWS_ENDPOINT_URL": manager.url, "TF_VAR_url": manager.url, "CHECKPOINT_DISABLE": "1",
        "TF_VAR_port": str(manager.cache_port),
    }  # fmt: skip
    return run


def test_terraform_finds_nothing_to_do_after_each_apply(run) -> None:
    run("terraform init")
    for changed, added in (("false", "0 changed, 0 destroyed"), ("true", " 0 added")):
        options = f"-no-color -parallelism=20 -var changed={changed}"
        assert added in run(f"terraform apply -auto-approve {options}")
        assert "No changes" in run(f"terraform plan -detailed-exitcode {options}")
    run(f"terraform destroy -auto-approve {options}")


def test_terraform_destroys_a_global_datastore(run) -> None:
    run("terraform -chdir=global_datastore init")
    run("terraform -chdir=global_datastore apply -auto-approve -no-color")
    run("terraform -chdir=global_datastore plan -detailed-exitcode -no-color")
    assert "4 destroyed" in run("terraform -chdir=global_datastore destroy -auto-approve -no-color")


def test_the_life_of_a_group_with_the_go_sdk(run) -> None:
    run("go mod tidy")
    assert run("go run .").splitlines() == ["[go-001 go-002]", "available"]


def test_the_life_of_a_group_with_the_java_sdk(run, manager, tmp_path: Path) -> None:
    run("mvn -q -B dependency:copy-dependencies -DoutputDirectory=lib")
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
