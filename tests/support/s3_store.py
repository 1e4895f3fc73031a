"""A real S3-compatible store on loopback (SeaweedFS), and a proxy that makes it fail on request."""

from __future__ import annotations

import http.client
import json
import os
import shutil
import threading
from collections.abc import Callable, Iterator
from contextlib import closing, contextmanager, suppress
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path
from unittest import mock

import pytest

from client.ports import free_ports
from node.backups.object_store import ObjectStore, StoreError
from node.config.s3_url import S3Url
from tests.support.processes import ServerProcess

BUCKET = S3Url("backups")
KEY, SECRET = "test-key", "test-secret"
PARTS = ("s3", "master", "volume", "filer")
needs_store = pytest.mark.skipif(not shutil.which("weed"), reason="weed is not on PATH (make peers)")


def variables(port: int) -> dict[str, str]:
    """An environment in which a client can reach nothing but this loopback port."""
    return {
        "AWS_ENDPOINT_URL": f"http://127.0.0.1:{port}",
        "AWS_ENDPOINT_URL_S3": f"http://127.0.0.1:{port}",
        "AWS_ACCESS_KEY_ID": KEY,
        "AWS_SECRET_ACCESS_KEY": SECRET,
        "AWS_EC2_METADATA_DISABLED": "true",
        "AWS_CONFIG_FILE": os.devnull,
        "AWS_SHARED_CREDENTIALS_FILE": os.devnull,
        "AWS_MAX_ATTEMPTS": "2",
        "NO_PROXY": "127.0.0.1",
        "no_proxy": "127.0.0.1",
    }


@contextmanager
def using(port: int) -> Iterator[None]:
    """Points this process and its new children at a port."""
    others = {name: value for name, value in os.environ.items() if not name.startswith("AWS_")}
    with mock.patch.dict(os.environ, others | variables(port), clear=True):
        yield


def store_at(port: int) -> ObjectStore:
    """A client that keeps this port, whatever the environment says later."""
    with using(port):
        store = ObjectStore()
    assert {each.meta.endpoint_url for each in (store._client, store._impatient)} == {
        f"http://127.0.0.1:{port}"
    }
    return store


@contextmanager
def seaweedfs(directory: Path) -> Iterator[int]:
    """The S3 port of a store that has BUCKET and checks signatures."""
    ports = free_ports(8)
    identity = {
        "name": "test",
        "credentials": [{"accessKey": KEY, "secretKey": SECRET}],
        "actions": ["Admin"],
    }
    (directory / "s3.json").write_text(json.dumps({"identities": [identity]}))
    words = ["weed", "server", f"-dir={directory}", "-ip=127.0.0.1", "-ip.bind=127.0.0.1", "-s3"]
    words += ["-master.telemetry=false", "-s3.port.iceberg=0", f"-s3.config={directory}/s3.json"]
    words += ["-volume.max=100", "-master.volumeSizeLimitMB=1000", "-volume.minFreeSpace=0"]
    words += ["-master.peers=none", "-filer.localSocket=filer.sock", "-s3.localSocket=s3.sock"]
    for number, part in enumerate(PARTS):
        words += [f"-{part}.port={ports[number]}", f"-{part}.port.grpc={ports[4 + number]}"]
    log = directory / "weed.log"
    clean = {"PATH": os.environ["PATH"], "HOME": str(directory)}
    process = ServerProcess(
        "the store", ["setpriv", "--pdeathsig=KILL", *words], log, cwd=directory, env=clean
    )
    try:
        store = store_at(ports[0])

        def writable() -> bool:
            with suppress(StoreError):
                store.call("create", BUCKET, "create_bucket", retry=False)
            with suppress(StoreError):
                store.call("write", BUCKET, "put_object", retry=False, Key="probe", Body=b"x" * 4096)
                store.delete(BUCKET / "probe")
                return True
            return False

        process.wait_ready(writable, within_s=120)
        yield ports[0]
    finally:
        process.kill_and_wait()
        for number, part in enumerate(PARTS):  # no option moves these sockets
            Path(f"/tmp/seaweedfs-{part}-grpc-{ports[4 + number]}.sock").unlink(missing_ok=True)


class FaultyProxy(ThreadingHTTPServer):
    """Forwards requests to a store.

    Attributes:
        fault: takes a request as `METHOD /path?query`, and returns '' or what goes wrong:

            500, 403 ...   this status, and the store is not asked
            drop           the connection closes, and the store is not asked
            lose           the store does it, but the connection closes
            cut            half of the response's body arrives
            flip           one bit of the request's body changes, or else of the response's

        requests: all so far.
    """

    daemon_threads = True

    def __init__(self, store_port: int) -> None:
        super().__init__(("127.0.0.1", 0), _Forwarder)
        self.store_port, self.port = store_port, self.server_address[1]
        self.fault: Callable[[str], str] = lambda _: ""
        self.requests: list[str] = []
        threading.Thread(target=self.serve_forever, args=(0.02,), daemon=True).start()

    def close(self) -> None:
        self.shutdown()
        self.server_close()

    def handle_error(self, request, client_address) -> None:
        """Clients hang up in these tests."""


_CODES = {
    "403": "AccessDenied",
    "409": "ConditionalRequestConflict",
    "501": "NotImplemented",
    "503": "SlowDown",
    "507": "InsufficientStorage",
}


class _Forwarder(BaseHTTPRequestHandler):
    protocol_version = "HTTP/1.1"
    disable_nagle_algorithm = True
    server: FaultyProxy

    def _forward(self) -> None:
        body = self.rfile.read(int(self.headers.get("Content-Length", 0)))
        self.server.requests.append(request := f"{self.command} {self.path}")
        fault = self.server.fault(request)
        self.close_connection = fault in ("drop", "lose", "cut")
        if fault.isdecimal():
            text = f"<Error><Code>{_CODES.get(fault, 'InternalError')}</Code><Message>no</Message></Error>"
            self._answer(int(fault), [("Content-Length", str(len(text)))], text.encode())
        if fault.isdecimal() or fault == "drop":
            return
        headers = {name: value for name, value in self.headers.items() if name != "Expect"}
        with closing(http.client.HTTPConnection("127.0.0.1", self.server.store_port, timeout=60)) as store:
            store.request(self.command, self.path, _flipped(body) if fault == "flip" else body, headers)
            response = store.getresponse()
            content = response.read()
        fields = [each for each in response.getheaders() if each[0] != "Transfer-Encoding"]
        if response.getheader("Content-Length") is None:
            fields.append(("Content-Length", str(len(content))))
        if fault == "flip" and not body:
            content = _flipped(content)
        if fault != "lose":
            self._answer(response.status, fields, content[: len(content) // 2] if fault == "cut" else content)

    do_GET = do_HEAD = do_PUT = do_POST = do_DELETE = _forward

    def _answer(self, status: int, fields: list[tuple[str, str]], content: bytes) -> None:
        self.send_response_only(status)
        for name, value in fields:
            self.send_header(name, value)
        self.end_headers()
        if self.command != "HEAD":
            self.wfile.write(content)


def _flipped(data: bytes) -> bytes:
    at = len(data) // 2
    return data and data[:at] + bytes([data[at] ^ 1]) + data[at + 1 :]
