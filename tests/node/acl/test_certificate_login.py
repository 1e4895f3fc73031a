"""`tls-auth-clients-user`: a client's certificate names its user."""

import socket
import ssl
from pathlib import Path

import trio

from client.ports import free_port
from tests.support.certificates import Authority
from tests.support.in_process import call, pipeline, start_node

URI = "spiffe://example.org/app"


async def test_the_certificate_decides_who_runs_the_first_command(
    tmp_path: Path, nursery: trio.Nursery
) -> None:
    ca, port = Authority(tmp_path, "ours"), free_port()
    certificate, key = ca.vouch("server")
    settings = [f"tls-port={port}", f"tls-cert-file={certificate}", f"tls-key-file={key}"]
    settings += [f"tls-ca-cert-file={ca.file}", "tls-auth-clients=optional", "tls-auth-clients-user=CN"]
    _, plain = await start_node(nursery, tmp_path, *settings)
    users = {"app": "on >unknown", URI: "on", "disabled": "off"}
    await pipeline(plain, *(f"ACL SETUSER {name} {rules} +acl" for name, rules in users.items()))

    def names(files: tuple[str, str] | None) -> list[str]:
        """Who a client is on a new session, and on a resumed one."""
        context, session, found = ssl.create_default_context(cafile=ca.file), None, []
        if files:
            context.load_cert_chain(*files)
        for resumed in (False, True):
            with (
                socket.create_connection(("127.0.0.1", port), timeout=20) as connection,
                context.wrap_socket(connection, server_hostname="localhost", session=session) as client,
            ):
                try:
                    client.sendall(b"ACL WHOAMI\r\n")
                    found.append(client.recv(100).split()[1].decode())
                except ssl.SSLError, ConnectionError:
                    return ["refused"]
                assert client.session_reused == resumed
                session = client.session
        return found

    async def who(files: tuple[str, str] | None) -> set[str]:
        return set(await trio.to_thread.run_sync(names, files))

    app = ca.vouch("app", uri=URI)
    assert await who(app) == {"app"}
    for other in (ca.vouch("disabled"), ca.vouch("nobody"), None):
        assert await who(other) == {"default"}
    (tmp_path / "theirs").mkdir()
    assert await who(Authority(tmp_path / "theirs", "theirs").vouch("app")) == {"refused"}
    for field, name in (("uri", URI), ("off", "default")):
        await call(plain, f"CONFIG SET tls-auth-clients-user {field}")
        assert await who(app) == {name}
