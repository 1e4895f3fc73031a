"""The protocols whose bodies are documents: AWS JSON 1.0 and 1.1, and Smithy's RPC with CBOR."""

from __future__ import annotations

import base64
import binascii
import json
from datetime import UTC, datetime
from typing import Any, Final, Literal

import cbor2

from manage.wire.faults import Fault
from manage.wire.model import AwsService, Shape, Values

type Kind = Literal["json", "cbor"]
CONTENT_TYPES: Final = {"json": "application/x-amz-json-1.0", "cbor": "application/cbor"}


def read_document(kind: Kind, shape: Shape, body: bytes) -> Values:
    """Decodes an operation's arguments from a body. Raises a Fault if it is no document."""
    if shape is None or not body:
        return {}
    try:
        document = json.loads(body) if kind == "json" else cbor2.loads(body)
    except (ValueError, cbor2.CBORDecodeError, RecursionError) as error:
        raise Fault("SerializationException", f"the body is not valid {kind.upper()}: {error}") from None
    if not isinstance(document, dict):
        raise Fault("SerializationException", "the body is not a structure")
    found = _read(shape, document)
    assert isinstance(found, dict)
    return found


def _read(shape: Shape, value: Any) -> Any:
    """Leaves values of the wrong type unchanged, so that validation reports them by name."""
    match shape.type_name, value:
        case "structure", dict():
            return {
                name: _read(member, value[wire])
                for name, member in shape.members.items()
                if value.get(wire := member.serialization.get("name", name)) is not None
            }
        case "list", list():
            return [_read(shape.member, each) for each in value]
        case "map", dict():
            return {key: _read(shape.value, each) for key, each in value.items()}
        case "timestamp", int() | float():
            try:
                return datetime.fromtimestamp(value, UTC)
            except ValueError, OverflowError, OSError:
                raise Fault("SerializationException", f"{value} is not a time in Unix seconds") from None
        case "timestamp", str():
            try:
                return datetime.fromisoformat(value)
            except ValueError:
                return value
        case "blob", str():
            try:
                return base64.b64decode(value, validate=True)
            except binascii.Error:
                return value
        case "float" | "double", int():
            return float(value)
    return value


def write_document(kind: Kind, shape: Shape, result: Values | None) -> bytes:
    """The answer to an operation that succeeded."""
    if shape is None:
        return b"" if kind == "cbor" else b"{}"
    return _encode(kind, _write(kind, shape, result or {}))


def write_fault(kind: Kind, service: AwsService, fault: Fault) -> tuple[int, bytes, dict[str, str]]:
    """HTTP status, body and headers of an error."""
    code, status = service.error(fault)
    headers = {}
    if service.is_query_compatible:  # where its clients look for the code first
        headers["x-amzn-query-error"] = f"{code};{'Sender' if status < 500 else 'Receiver'}"
    return status, _encode(kind, {"__type": fault.name, "message": fault.message}), headers


def _encode(kind: Kind, value: Values) -> bytes:
    if kind == "json":
        return json.dumps(value).encode()
    return cbor2.dumps(value, datetime_as_timestamp=True)


def _write(kind: Kind, shape: Shape, value: Any) -> Any:
    match shape.type_name:
        case "structure":
            return {
                member.serialization.get("name", name): _write(kind, member, value[name])
                for name, member in shape.members.items()
                if value.get(name) is not None
            }
        case "list":
            return [_write(kind, shape.member, each) for each in value]
        case "map":
            return {key: _write(kind, shape.value, each) for key, each in value.items()}
        case "timestamp" if kind == "json":
            return value.timestamp()
        case "blob" if kind == "json":
            return base64.b64encode(value).decode()
    return value
