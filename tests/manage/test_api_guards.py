"""Which requests reach the API: signatures, browsers, and connections that stay silent."""

from __future__ import annotations

import hashlib
from contextlib import AsyncExitStack
from dataclasses import replace
from datetime import UTC, datetime, timedelta
from pathlib import Path

import pytest
import trio
from botocore.auth import SigV4Auth
from botocore.awsrequest import AWSRequest
from botocore.credentials import Credentials

from manage.settings import ManagerSettings
from manage.wire.faults import Fault
from manage.wire.pages import API_LIMITS, with_pages
from manage.wire.signature import SKEW_S, check_signature
from node.monitoring.http import HttpResponse
from node.network.http_server import RawRequest, Response, serve
from tests.manage.local import KEY
from tests.manage.served import served
from tests.manage.world import Driver, World

BODY = b"Action=DescribeUsers"
YEAR_S = 365 * 86_400


def verdict(
    *,
    key="KEY",
    secret="secret",
    service="elasticache",
    region="local",
    age_s=0,
    edit=("", ""),
    headers=None,
    method="POST",
    target="/",
    body=BODY,
):
    """botocore signs `POST /` with BODY; the arguments say what differs. `edit` changes the headers."""
    request = AWSRequest(
        "POST", "http://localhost/", data=BODY, headers={"Host": "localhost", "X-Amz-Target": "Read"}
    )
    SigV4Auth(Credentials(key, secret), service, region).add_auth(request)
    stamp = request.headers["X-Amz-Date"]
    now = datetime.strptime(stamp, "%Y%m%dT%H%M%SZ").replace(tzinfo=UTC) + timedelta(seconds=age_s)
    old, new = edit[0].format(day=stamp[:8]), edit[1]
    sent = {name.lower(): value.replace(old, new) for name, value in request.headers.items()} | (
        headers or {}
    )
    try:
        check_signature(
            method,
            target,
            sent,
            body,
            {"KEY": "secret", "OTHER": "other"},
            now,
            service="elasticache",
            region="local",
        )
    except Fault as fault:
        return f"{fault.status} {fault.name}: {fault.message}"
    return "accepted"


def test_a_good_signature_holds_within_the_clock_skew():
    assert {verdict(age_s=age_s) for age_s in (-SKEW_S, 0, SKEW_S)} == {"accepted"}
    assert verdict(headers={"x-amz-content-sha256": hashlib.sha256(BODY).hexdigest()}) == "accepted"


@pytest.mark.parametrize(
    ("change", "refusal"),
    [
        *(({"age_s": age_s}, "RequestExpired") for age_s in (SKEW_S + 1, -SKEW_S - 1, YEAR_S, -YEAR_S)),
        ({"edit": ("/{day}/", "/20000101/")}, "RequestExpired"),
        ({"service": "s3"}, "SignatureDoesNotMatch: the request is signed for the service s3"),
        ({"region": "eu-west-1"}, "SignatureDoesNotMatch: the request is signed for the region eu-west-1"),
        ({"region": "eu-west-1", "edit": ("eu-west-1", "local")}, "SignatureDoesNotMatch"),
        ({"key": "UNKNOWN"}, "InvalidClientTokenId"),
        ({"secret": "other"}, "SignatureDoesNotMatch"),
        ({"method": "PUT"}, "SignatureDoesNotMatch"),
        ({"target": "/other"}, "SignatureDoesNotMatch"),
        ({"body": b"Action=DeleteUser"}, "SignatureDoesNotMatch"),
        ({"headers": {"host": "other"}}, "SignatureDoesNotMatch"),
        ({"headers": {"x-amz-target": "Delete"}}, "SignatureDoesNotMatch"),
        ({"headers": {"x-amz-content-sha256": "UNSIGNED-PAYLOAD"}}, "SignatureDoesNotMatch"),
        ({"headers": {"x-amz-date": "today"}}, "IncompleteSignature"),
        ({"edit": ("host;", "")}, "IncompleteSignature"),
        ({"headers": {"authorization": ""}}, "MissingAuthenticationToken"),
    ],
)
def test_a_signature_for_anything_else_is_refused(change, refusal):
    assert verdict(**change).startswith(f"403 {refusal}")


async def api(request):
    return Response(202, "text/plain", b"")


@pytest.mark.parametrize(
    ("line", "client", "status"),
    [
        ("GET /console?a=?", "127.0.0.1", 200),
        ("GET /console", "192.0.2.1", 403),
        ("POST /act", "127.0.0.1", 200),
        ("POST /act", "192.0.2.1", 403),
        ("GET /console?broken", "127.0.0.1", 500),
        ("GET /act", "127.0.0.1", 202),
        ("POST /", "192.0.2.1", 202),
    ],
)
async def test_the_console_is_local_and_all_else_goes_to_the_api(line, client, status):
    async def page(request):
        assert request.query != "broken"
        return HttpResponse("")

    answer = with_pages({"/console": page, "POST /act": page}, api)
    assert (await answer(RawRequest(*line.split(), {}, b"", client))).status == status


@pytest.fixture
async def connect(nursery, limits):
    """Connects to a server whose `/slow` sets `connect.begun` and waits for `connect.go_on`."""

    async def answer(request):
        if request.target == "/slow":
            connect.begun.set()
            await connect.go_on.wait()
        return await api(request)

    async def connect(target=""):
        stream = await streams.enter_async_context(await trio.open_tcp_stream(*listener.socket.getsockname()))
        if target:
            await stream.send_all(f"GET {target} HTTP/1.1\r\nHost: h\r\n\r\n".encode())
        return stream

    connect.begun, connect.go_on = trio.Event(), trio.Event()
    (listener,) = await trio.open_tcp_listeners(0, host="127.0.0.1")
    nursery.start_soon(serve, answer, [listener], replace(API_LIMITS, **limits))
    async with AsyncExitStack() as streams:
        yield connect


@pytest.mark.parametrize("limits", [{"connections": 3}])
async def test_idle_connections_make_room_and_running_requests_do_not(connect):
    with trio.fail_after(API_LIMITS.first_request_s - 1):
        running = await connect("/slow")
        await connect.begun.wait()
        silent = [await connect() for _ in range(5)]
        assert b" 202 " in await (await connect("/")).receive_some()
        assert await silent[0].receive_some() == b""
        connect.go_on.set()
        assert b" 202 " in await running.receive_some()


@pytest.mark.parametrize(
    ("limits", "target"),
    [({"first_request_s": 0.05}, ""), ({"next_request_s": 0.05}, "/"), ({"answer_s": 0.05}, "/slow")],
)
async def test_a_connection_times_out(connect, target):
    with trio.fail_after(8):
        assert len([data async for data in await connect(target)]) <= 1


def test_the_audit_log_names_the_access_key_of_each_change_and_no_secret(caplog):
    caplog.set_level("INFO", "grapevine.audit")
    user = {
        "UserId": "app",
        "UserName": "app",
        "Engine": "redis",
        "AccessString": "on",
        "Passwords": ["p" * 16],
    }
    with served(Driver(World(), ManagerSettings(Path("/nowhere"), "secret"))) as client:
        api = client("elasticache")
        api.create_user(**user)
        api.describe_users()
        with pytest.raises(api.exceptions.UserAlreadyExistsFault):
            api.create_user(**user)
    done, refused = (each.getMessage() for each in caplog.records if each.name == "grapevine.audit")
    assert done.startswith(f"user={KEY} client=127.0.0.1")
    assert ("result=ok command: CreateUser UserId:app" in done, "pppp" in done) == (True, False)
    assert refused.endswith("result=refused command: CreateUser UserId:app UserName:app")
