import errno

import pytest


@pytest.fixture(autouse=True)
def _without_a_network(monkeypatch):
    """A later run of `grapevine setup` asks its machines for their settings. Ours are made up."""

    async def unreachable(_host, _port):
        raise OSError(errno.ENETUNREACH, "Network is unreachable")

    monkeypatch.setattr("client.tls._detour", unreachable)
