"""A manager without `--credentials` obeys only whoever can read its key."""

import subprocess
from contextlib import closing

import boto3
import pytest
from botocore.exceptions import ClientError

from manage.backup import back_up
from manage.owner_key import OWNER, OWNER_FILE
from tests.console.visit import Page
from tests.manage.local import LocalManager

pytestmark = [pytest.mark.slow, pytest.mark.extended]


@pytest.fixture
def manager(tmp_path):
    running = LocalManager(tmp_path / "the owner's caches")
    running.start(with_credentials=False)
    yield running
    running.end()


def exported(manager):
    """The variables of a shell that has run the printed lines."""
    lines = [each for each in manager.log().splitlines() if each.startswith("export ")]
    shown = subprocess.check_output(["sh", "-ec", "\n".join([*lines, "env"])], env={}, text=True, timeout=30)
    return dict(each.split("=", 1) for each in shown.splitlines())


def users(manager, key, secret):
    session = boto3.Session(key, secret, region_name="local")
    with closing(session.client("elasticache", endpoint_url=manager.url)) as client:
        return client.describe_users()["Users"]


def test_only_the_printed_lines_open_the_api_and_the_console(manager):
    shell = exported(manager)
    key, secret = shell["AWS_ACCESS_KEY_ID"], shell["AWS_SECRET_ACCESS_KEY"]
    assert (shell["AWS_ENDPOINT_URL"], shell["AWS_DEFAULT_REGION"]) == (manager.url, "local")
    assert users(manager, key, secret)
    for guess, why in ((("any", "any"), "run the export lines"), ((OWNER, "any"), "SignatureDoesNotMatch")):
        with pytest.raises(ClientError, match=why):
            users(manager, *guess)

    page = Page(manager.url)
    assert OWNER_FILE in page.ask("state", status=401)["error"]
    page.ask("login", {"user": key, "password": secret})
    assert page.state()["clusters"] == []

    assert secret not in manager.log()
    assert (manager.directory / OWNER_FILE).stat().st_mode & 0o777 == 0o600


def test_the_key_lasts_and_credentials_replace_it(manager, tmp_path):
    secret = exported(manager)["AWS_SECRET_ACCESS_KEY"]
    back_up(manager.directory, tmp_path / "backup")
    assert (tmp_path / "backup" / OWNER_FILE).read_text().strip() == secret

    manager.end()
    manager.start(with_credentials=False)
    assert users(manager, OWNER, secret)

    manager.end()
    manager.start()
    with pytest.raises(ClientError, match="InvalidClientTokenId"):
        users(manager, OWNER, secret)
