"""The query protocol: a form goes in, XML comes out."""

from __future__ import annotations

import base64
import binascii
from collections.abc import Mapping
from datetime import UTC, datetime
from typing import Any
from xml.sax.saxutils import escape

from manage.wire.faults import Fault, bad_value
from manage.wire.model import AwsService, Shape, Values


def read_form(shape: Shape, form: Mapping[str, str]) -> Values:
    """Decodes an operation's arguments from a form. Ignores unknown fields, as AWS does.

    Raises:
        Fault: a field cannot be read as what it is.
    """
    return _read(shape, form, "") or {} if shape is not None else {}


def _name(shape: Shape, default: str) -> str:
    return str(shape.serialization.get("name", default))


def _read(shape: Shape, form: Mapping[str, str], place: str) -> Any:
    """None where the form says nothing."""
    match shape.type_name:
        case "structure":
            found = {}
            for name, member in shape.members.items():
                wire = _name(member, name)
                value = _read(member, form, f"{place}.{wire}" if place else wire)
                if value is not None:
                    found[name] = value
            return found or None
        case "list":
            return _read_list(shape, form, place)
        case "map":
            base = place if shape.serialization.get("flattened") else f"{place}.entry"
            pairs: Values = {}
            key, value = _name(shape.key, "key"), _name(shape.value, "value")
            while (word := _read(shape.key, form, f"{base}.{len(pairs) + 1}.{key}")) is not None:
                if word in pairs:
                    raise bad_value(f"{place} has the key {word!r} twice")
                pairs[word] = _read(shape.value, form, f"{base}.{len(pairs) + 1}.{value}")
            return pairs or None
    text = form.get(place)
    return None if text is None else _scalar(shape.type_name, text, place)


def _read_list(shape: Shape, form: Mapping[str, str], place: str) -> list[Any] | None:
    """`Tags.Tag.1.Key`, or `Tags.member.1.Key`: AWS takes both. An empty list is sent as an empty text."""
    if form.get(place) == "":
        return []
    names = [place] if shape.serialization.get("flattened") else []
    names += [f"{place}.{part}" for part in dict.fromkeys((_name(shape.member, "member"), "member"))]
    for base in names:
        found: list[Any] = []
        while (value := _read(shape.member, form, f"{base}.{len(found) + 1}")) is not None:
            found.append(value)
        if found:
            return found
    return None


def _scalar(kind: str, text: str, place: str) -> Any:
    try:
        match kind:
            case "integer" | "long":
                return int(text)
            case "float" | "double":
                return float(text)
            case "boolean":
                return {"true": True, "false": False}[text.lower()]
            case "timestamp":
                moment = datetime.fromisoformat(text)
                return moment if moment.tzinfo else moment.replace(tzinfo=UTC)
            case "blob":
                return base64.b64decode(text, validate=True)
    except ValueError, KeyError, binascii.Error:
        raise bad_value(f"{place} is {text!r}, which is not a valid {kind}") from None
    return text


def write_result(service: AwsService, operation: str, result: Values | None, request_id: str) -> str:
    """The answer to an operation that succeeded."""
    shape = service.operation(operation).output_shape
    body = ""
    if shape is not None:
        body = _write(shape, result or {}, shape.serialization.get("resultWrapper", f"{operation}Result"))
    return (
        f'<{operation}Response xmlns="{service.namespace}">{body}<ResponseMetadata><RequestId>{request_id}'
        f"</RequestId></ResponseMetadata></{operation}Response>"
    )


def write_fault(service: AwsService, fault: Fault, request_id: str) -> tuple[int, str]:
    """HTTP status and text of an error."""
    code, status = service.error(fault)
    return status, (
        f'<ErrorResponse xmlns="{service.namespace}"><Error><Type>{"Sender" if status < 500 else "Receiver"}'
        f"</Type><Code>{escape(code)}</Code><Message>{escape(fault.message)}</Message></Error>"
        f"<RequestId>{request_id}</RequestId></ErrorResponse>"
    )


def _write(shape: Shape, value: Any, tag: str) -> str:
    if value is None:
        return ""
    match shape.type_name:
        case "structure":
            inner = "".join(
                _write(member, value.get(name), _name(member, name)) for name, member in shape.members.items()
            )
        case "list":
            if shape.serialization.get("flattened"):
                return "".join(_write(shape.member, each, _name(shape.member, tag)) for each in value)
            inner = "".join(_write(shape.member, each, _name(shape.member, "member")) for each in value)
        case "map":
            key, held = _name(shape.key, "key"), _name(shape.value, "value")
            inner = "".join(
                f"<entry>{_write(shape.key, word, key)}{_write(shape.value, each, held)}</entry>"
                for word, each in value.items()
            )
        case "boolean":
            inner = "true" if value else "false"
        case "timestamp":
            inner = value.astimezone(UTC).strftime("%Y-%m-%dT%H:%M:%S.%f")[:-3] + "Z"
        case "blob":
            inner = base64.b64encode(value).decode()
        case _:
            inner = escape(str(value))
    return f"<{tag}>{inner}</{tag}>"
