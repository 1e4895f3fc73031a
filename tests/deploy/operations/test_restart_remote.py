"""`grapevine restart --url` says what is wrong, and stops at a process that does not come back."""

from types import SimpleNamespace

import pytest

from client.errors import Failed
from client.ports import free_port
from client.topology import Address
from deploy.cli import main
from deploy.operations import restart_remote


@pytest.mark.parametrize(
    ("words", "reason"),
    [
        (["--exec", "true {port}"], "--exec needs --url"),
        (["-u", "URL", "--set", "hz=5"], "change each process's file"),
        (["-u", "URL", "--exec", "docker compose restart"], "must restart one process"),
        (["-u", "URL", "--exec", "ssh '{host}"], "No closing quotation"),
        (["-u", "URL"], "no member of a cluster answers"),
    ],
)
def test_bad_input(capsys, words, reason):
    url = f"redis://127.0.0.1:{free_port()}"
    assert main(["restart", *(word.replace("URL", url) for word in words)]) == 1
    assert reason in capsys.readouterr().err


async def test_a_process_that_nothing_starts_again(monkeypatch):
    monkeypatch.setattr(restart_remote, "HEALTHY_S", 0)
    ended = SimpleNamespace(address=Address("127.0.0.1", free_port()))
    with pytest.raises(Failed, match=f"{ended.address} has not come back.*Restart=always"):
        await restart_remote._wait_for_restart(ended)
