"""manage/wire: botocore's clients write what we read, and read what we write, whatever the operation."""

from __future__ import annotations

import math
from datetime import UTC, datetime, timedelta
from typing import Any
from urllib.parse import urlencode

import pytest
from botocore.auth import SigV4Auth
from botocore.awsrequest import AWSRequest
from botocore.credentials import Credentials
from botocore.parsers import create_parser
from botocore.serialize import create_serializer
from hypothesis import given, settings
from hypothesis import strategies as st

from manage.operations import OPERATIONS
from manage.wire.dispatcher import Dispatcher
from manage.wire.documents import read_document, write_document
from manage.wire.faults import Fault
from manage.wire.model import AwsService, Values
from manage.wire.query import read_form, write_result
from node.network.http_server import RawRequest

SERVICES = {name: AwsService(name) for name in ("elasticache", "sns", "cloudwatch", "ce")}
TEXT = st.text(
    st.characters(min_codepoint=33, max_codepoint=0x2FF, categories=("L", "N", "P", "S")),
    min_size=1,
    max_size=8,
)


def values(shape: Any, depth: int = 0) -> st.SearchStrategy[Any]:
    """What a shape may hold. Lists are never empty: the query protocol cannot tell that from silence."""
    match shape.type_name:
        case "structure" if shape.is_tagged_union:
            single = [st.fixed_dictionaries({n: values(m, depth + 1)}) for n, m in shape.members.items()]
            return st.one_of(single)
        case "structure":
            members = {
                name: member
                for name, member in shape.members.items()
                if depth < 5 or name in shape.required_members
            }
            must = {
                name: values(member, depth + 1)
                for name, member in members.items()
                if name in shape.required_members
            }
            may = {name: values(member, depth + 1) for name, member in members.items() if name not in must}
            return st.fixed_dictionaries(must, optional=may).filter(bool) if members else st.just({})
        case "list":
            return st.lists(values(shape.member, depth + 1), min_size=1, max_size=2)
        case "map":
            return st.dictionaries(TEXT, values(shape.value, depth + 1), min_size=1, max_size=2)
        case "integer" | "long":
            return st.integers(-(2**31), 2**31 - 1)
        case "float" | "double":
            return st.floats(allow_nan=False, allow_infinity=False, width=32)
        case "boolean":
            return st.booleans()
        case "timestamp":
            return st.integers(0, 2**31).map(lambda seconds: datetime.fromtimestamp(seconds, UTC))
        case "blob":
            return st.binary(min_size=1, max_size=5)
    return st.sampled_from(shape.enum) if getattr(shape, "enum", None) else TEXT


def operations(service: str) -> st.SearchStrategy[Any]:
    model = SERVICES[service].model
    offered = sorted(name for owner, name in OPERATIONS if owner == service)
    return st.sampled_from(offered).map(model.operation_model)


@settings(max_examples=40)
@given(data=st.data(), service=st.sampled_from(["elasticache", "sns"]))
def test_forms_of_botocore_are_read(data: st.DataObject, service: str) -> None:
    operation = data.draw(operations(service))
    if operation.input_shape is None:
        return
    sent = data.draw(values(operation.input_shape))
    request = create_serializer("query", include_validation=False).serialize_to_request(sent, operation)
    form = {name: str(value) for name, value in request["body"].items()}
    assert read_form(operation.input_shape, form) == sent


@settings(max_examples=40)
@given(data=st.data(), service=st.sampled_from(["elasticache", "sns"]))
def test_our_xml_is_read_by_botocore(data: st.DataObject, service: str) -> None:
    operation = data.draw(operations(service))
    result = {} if operation.output_shape is None else data.draw(values(operation.output_shape))
    body = write_result(SERVICES[service], operation.name, result, "the-id").encode()
    answer = {"body": body, "headers": {}, "status_code": 200}
    read = create_parser("query").parse(answer, operation.output_shape)
    assert read.pop("ResponseMetadata")["RequestId"] == "the-id"
    assert read == result


@pytest.mark.extended
@pytest.mark.parametrize(("kind", "protocol"), [("json", "json"), ("cbor", "smithy-rpc-v2-cbor")])
@settings(max_examples=40)
@given(data=st.data(), service=st.sampled_from(["cloudwatch", "ce"]))
def test_json_and_cbor_round_trip_with_botocore(
    kind: Any, protocol: str, data: st.DataObject, service: str
) -> None:
    if service == "ce" and kind == "cbor":
        return
    operation = data.draw(operations(service))
    sent = data.draw(values(operation.input_shape))
    body = create_serializer(protocol, include_validation=False).serialize_to_request(sent, operation)["body"]
    assert _same(
        read_document(
            kind, operation.input_shape, bytes(body) if isinstance(body, bytes | bytearray) else body.encode()
        ),
        sent,
    )
    if operation.output_shape is None:
        return
    result = data.draw(values(operation.output_shape))
    answer = {
        "body": write_document(kind, operation.output_shape, result),
        "headers": {"smithy-protocol": "rpc-v2-cbor", "Content-Type": "application/cbor"},
        "status_code": 200,
    }
    read = create_parser(protocol).parse(answer, operation.output_shape)
    read.pop("ResponseMetadata")
    assert _same(read, result)


def _same(one: Any, other: Any) -> bool:
    """Numbers lose a little on their way."""
    if isinstance(one, dict) and isinstance(other, dict):
        return one.keys() == other.keys() and all(_same(one[key], other[key]) for key in one)
    if isinstance(one, list) and isinstance(other, list):
        return len(one) == len(other) and all(map(_same, one, other, strict=False))
    if isinstance(one, float):
        return math.isclose(one, other, rel_tol=1e-6)
    return bool(one == other)


# --- the gate ----------------------------------------------------------------------------------------

KEYS = {"AKIDLOCAL": "a secret"}


async def perform(service: str, operation: str, arguments: Values, region: str) -> Values | None:
    if operation == "DescribeEvents":
        raise RuntimeError("a bug")
    return {"ReplicationGroups": [{"ReplicationGroupId": f"g{number}"} for number in range(45)]}


def signed(body: str, *, secret: str = "a secret", key: str = "AKIDLOCAL") -> RawRequest:
    request = AWSRequest("POST", "http://127.0.0.1:4566/", data=body, headers={"Host": "127.0.0.1:4566"})
    SigV4Auth(Credentials(key, secret), "elasticache", "local").add_auth(request)
    headers = {name.lower(): value for name, value in request.headers.items()}
    return RawRequest("POST", "/", headers, body.encode())


def form(action: str, **more: str) -> str:
    return urlencode({"Action": action, "Version": "2015-02-02", **more})


async def answered(request: RawRequest) -> tuple[int, str]:
    response = await Dispatcher([SERVICES["elasticache"]], perform, KEYS, "local").answer(request)
    return response.status, response.body.decode()


async def test_a_signed_request_is_answered_page_by_page() -> None:
    status, text = await answered(signed(form("DescribeReplicationGroups", MaxRecords="20")))
    assert status == 200
    assert text.count("<ReplicationGroupId>") == 20
    marker = text.partition("<Marker>")[2].partition("</Marker>")[0]
    _, text = await answered(signed(form("DescribeReplicationGroups", MaxRecords="40", Marker=marker)))
    assert text.count("<ReplicationGroupId>") == 25
    assert "<Marker>" not in text


@pytest.mark.parametrize(
    ("request_", "status", "code"),
    [
        (lambda: signed(form("DescribeReplicationGroups"), secret="another"), 403, "SignatureDoesNotMatch"),
        (lambda: signed(form("DescribeReplicationGroups"), key="AKIDOTHER"), 403, "InvalidClientTokenId"),
        (
            lambda: RawRequest("POST", "/", {}, form("DescribeReplicationGroups").encode()),
            403,
            "MissingAuthenticationToken",
        ),
        (lambda: signed(form("DescribeEverything")), 400, "InvalidAction"),
        (lambda: signed("Action=DescribeReplicationGroups"), 400, "InvalidAction"),
        (lambda: signed(form("CreateReplicationGroup")), 400, "InvalidParameterValue"),
        (lambda: signed(form("DescribeReplicationGroups", MaxRecords="5")), 400, "InvalidParameterValue"),
        (lambda: signed(form("DescribeReplicationGroups", MaxRecords="many")), 400, "InvalidParameterValue"),
        (lambda: signed(form("DescribeReplicationGroups", Marker="?")), 400, "InvalidParameterValue"),
        (
            lambda: signed(form("DescribeReplicationGroups", ReplicationGroupId="a\0")),
            400,
            "InvalidParameterValue",
        ),
        (lambda: signed(form("DescribeEvents", SourceType="planet")), 400, "InvalidParameterValue"),
        (lambda: signed(form("DescribeEvents")), 500, "InternalFailure"),
    ],
)
async def test_bad_requests_get_an_error_that_clients_know(request_, status: int, code: str) -> None:
    found, text = await answered(request_())  # a signature made at collection would expire
    assert (found, text.partition("<Code>")[2].partition("</Code>")[0]) == (status, code)
    assert "<Message></Message>" not in text


async def test_an_old_signature_is_refused(monkeypatch: pytest.MonkeyPatch) -> None:
    request = signed(form("DescribeReplicationGroups"))

    class Later(datetime):
        @classmethod
        def now(cls, tz: Any = None) -> datetime:
            return datetime.now(tz) + timedelta(minutes=20)

    monkeypatch.setattr("manage.wire.dispatcher.datetime", Later)
    assert "RequestExpired" in (await answered(request))[1]


async def test_a_body_that_was_changed_is_refused() -> None:
    request = signed(form("DescribeReplicationGroups"))
    changed = RawRequest(
        request.method, request.target, request.headers, form("DeleteReplicationGroup").encode()
    )
    assert "SignatureDoesNotMatch" in (await answered(changed))[1]


def test_faults_have_the_codes_of_the_model() -> None:
    fault = Fault("ReplicationGroupNotFoundFault", "x")
    assert SERVICES["elasticache"].error(fault) == ("ReplicationGroupNotFoundFault", 404)
    assert SERVICES["elasticache"].error(Fault("CacheClusterNotFoundFault", "x")) == (
        "CacheClusterNotFound",
        404,
    )


def test_a_key_that_comes_twice_is_refused() -> None:
    twice = {f"Attributes.entry.{number}.key": "DisplayName" for number in (1, 2)}
    with pytest.raises(Fault, match="twice"):
        read_form(SERVICES["sns"].operation("CreateTopic").input_shape, twice)


@pytest.mark.parametrize("number", [math.inf, math.nan])
def test_a_number_that_the_state_cannot_hold_is_refused(number: float) -> None:
    with pytest.raises(Fault, match="finite"):
        SERVICES["cloudwatch"].check("PutMetricAlarm", {"AlarmName": "a", "Threshold": number})
