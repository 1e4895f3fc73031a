"""A service as botocore's model describes it: operations, shapes, errors, pages."""

from __future__ import annotations

import base64
import binascii
import math
import re
from collections.abc import Mapping
from functools import cache
from typing import Any, Final

import botocore.session
from botocore.exceptions import UnknownServiceError
from botocore.validate import ParamValidator

from manage.wire.faults import Fault, bad_value

type Shape = Any  # botocore has no types
type Values = dict[str, Any]

PAGE: Final = 100
PAGE_LEAST: Final = 20  # of MaxRecords, where the model names no limits
# What XML 1.0 cannot carry, and AWS refuses.
_UNPRINTABLE: Final = re.compile("[\x00-\x08\x0b\x0c\x0e-\x1f\ud800-\udfff\ufffe\uffff]")
_session: Final = botocore.session.get_session()


class AwsService:
    """One service.

    Args:
        name: as botocore calls it: `elasticache`, `cloudwatch`.
    """

    def __init__(self, name: str) -> None:
        self.name = name
        self.model = _session.get_service_model(name)
        self.signing_name = str(self.model.signing_name)  # CloudWatch's is `monitoring`
        self.version = str(self.model.api_version)
        self.namespace = str(self.model.metadata.get("xmlNamespace", ""))
        self.target_prefix = str(self.model.metadata.get("targetPrefix", ""))
        self.is_query_compatible = "awsQueryCompatible" in self.model.metadata
        self.operations = frozenset(self.model.operation_names)
        try:
            loader = _session.get_component("data_loader")
            self._pages: Mapping[str, Any] = loader.load_service_model(name, "paginators-1")["pagination"]
        except UnknownServiceError:  # it has none
            self._pages = {}
        self._errors = {shape.name: shape.metadata.get("error", {}) for shape in self.model.error_shapes}

    def operation(self, name: str) -> Any:
        """Its model. Raises a Fault if there is no such operation."""
        if name not in self.operations:
            raise Fault("InvalidAction", f"{self.name} has no operation {name or '(none was named)'}")
        return self.model.operation_model(name)

    def check(self, operation: str, arguments: Values) -> None:
        """Raises a Fault with everything about the arguments that the model forbids."""
        shape = self.operation(operation).input_shape
        if shape is None:
            return
        report = ParamValidator().validate(arguments, shape)
        if report.has_errors():
            raise bad_value(report.generate_report())
        _check_words(shape, arguments, "")

    def page(self, operation: str, arguments: Values, result: Values) -> Values:
        """The part of a list that was asked for, and where the next begins."""
        how = self._pages.get(operation)
        if how is None:
            return result

        limit_key = how.get("limit_key", "")
        result_key = how["result_key"]
        if not isinstance(result_key, str):
            if limit_key != "MaxRecords":
                return result
            result_key = result_key[0]  # the other lists of DescribeAlarms are always empty

        limit = arguments.get(limit_key, PAGE)
        least, most = (PAGE_LEAST, PAGE) if limit_key == "MaxRecords" else (1, (1 << 31) - 1)
        members = self.operation(operation).input_shape.members
        if limit_key and "min" not in members[limit_key].metadata and not least <= limit <= most:
            raise bad_value(f"{limit_key} is {limit}: choose {least} to {most}")

        *path, key = result_key.split(".")
        holder = result
        for part in path:
            holder = holder[part]

        start = _read_marker(arguments.get(how["input_token"]))
        items = holder[key]
        holder[key] = items[start : start + limit]
        if start + limit < len(items):
            holder[how["output_token"].rpartition(".")[2]] = _marker(start + limit)
        return result

    def error(self, fault: Fault) -> tuple[str, int]:
        """The code and the HTTP status that clients know an error by."""
        known = self._errors.get(fault.name, {})
        return known.get("code", fault.name), known.get("httpStatusCode", fault.status)


def _marker(start: int) -> str:
    return base64.urlsafe_b64encode(b"%d" % start).decode()


def _read_marker(marker: str | None) -> int:
    if not marker:
        return 0
    try:
        return int(base64.urlsafe_b64decode(marker))
    except binascii.Error, ValueError:
        raise bad_value(f"Marker {marker!r} did not come from an earlier answer") from None


@cache
def _compiled(pattern: str) -> re.Pattern[str] | None:
    """None for a Java pattern with surrogates."""
    try:
        return re.compile(pattern, re.DOTALL)
    except re.error:
        return None


def _fits(pattern: str, value: str) -> bool:
    compiled = _compiled(pattern)
    return compiled is None or compiled.fullmatch(value) is not None


def _check_words(shape: Shape, value: Any, place: str) -> None:
    """What botocore leaves to the server: the words of an enumeration, patterns, printable text."""
    if shape.type_name == "structure":
        for name, member in shape.members.items():
            if name in value:
                _check_words(member, value[name], f"{place}.{name}" if place else name)
    elif shape.type_name == "list":
        for number, each in enumerate(value):
            _check_words(shape.member, each, f"{place}[{number}]")
    elif isinstance(value, float) and not math.isfinite(value):  # the state file could not hold it
        raise bad_value(f"{place} is {value}: give a finite number")
    elif shape.type_name == "string":
        if getattr(shape, "enum", None) and value not in shape.enum:
            raise bad_value(f"{place} is {value!r}: choose {', '.join(shape.enum)}")
        pattern = shape.metadata.get("pattern")
        if pattern and not _fits(pattern, value):
            raise bad_value(f"{place} is {value!r}, and must match {pattern}")
        if _UNPRINTABLE.search(value):
            raise bad_value(f"{place} has characters that cannot be printed")
