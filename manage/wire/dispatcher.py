"""Routes a request to its operation: detects the protocol and service, and checks the signature.

X-Amz-Target: PREFIX.Operation                        AWS JSON
POST /service/PREFIX/operation/Operation              Smithy's RPC with CBOR
a form with Action and Version                        query
"""

from __future__ import annotations

import logging
import secrets
import uuid
from collections.abc import Awaitable, Callable, Mapping, Sequence
from datetime import UTC, datetime
from typing import Final
from urllib.parse import parse_qsl

from manage.audit import audited
from manage.wire.documents import CONTENT_TYPES, Kind, read_document, write_document
from manage.wire.documents import write_fault as write_document_fault
from manage.wire.faults import Fault
from manage.wire.model import AwsService, Values
from manage.wire.query import read_form, write_fault, write_result
from manage.wire.signature import check_signature, claimed
from node.network.http_server import RawRequest, Response

log = logging.getLogger("grapevine.manage")

FIELDS_MAX: Final = 10_000
# Links in SNS messages. Subscribers have no access key: the random token or id in the link is their proof.
LINKS: Final = ("ConfirmSubscription", "Unsubscribe")
SNS_VERSION: Final = "2010-03-31"

type Perform = Callable[[str, str, Values, str], Awaitable[Values | None]]
"""Carries out an operation: service, operation, arguments, region. May raise a Fault."""


class Dispatcher:
    """Turns HTTP requests into calls of operations.

    Args:
        services: the services to offer.
        secrets_of: secrets by access key.
        region: the region that signatures must name, unless they name one of `other_regions`.
    """

    def __init__(
        self,
        services: Sequence[AwsService],
        perform: Perform,
        secrets_of: Mapping[str, str],
        region: str,
        other_regions: Sequence[str] = (),
    ) -> None:
        self._by_version = {service.version: service for service in services}
        self._by_target = {service.target_prefix: service for service in services if service.target_prefix}
        self._first = services[0]
        self._perform = perform
        self._secrets = secrets_of
        self._region = region
        self._other_regions = other_regions

    async def answer(self, request: RawRequest) -> Response:
        """Answers a request. Errors have the format that AWS clients expect."""
        request_id = str(uuid.UUID(bytes=secrets.token_bytes(16), version=4))
        target = request.headers.get("x-amz-target", "")
        parts = request.target.partition("?")[0].strip("/").split("/")
        if target:
            prefix, _, operation = target.rpartition(".")
            response = await self._document("json", self._by_target.get(prefix), operation, request)
        elif len(parts) == 4 and parts[::2] == ["service", "operation"]:
            response = await self._document("cbor", self._by_target.get(parts[1]), parts[3], request)
        else:
            response = await self._query(request, request_id)
        headers = {**response.headers, "x-amzn-RequestId": request_id}
        return Response(response.status, response.content_type, response.body, headers)

    async def _query(self, request: RawRequest, request_id: str) -> Response:
        service = self._first
        is_link = request.method == "GET"
        try:
            try:
                fields = parse_qsl(
                    request.target.partition("?")[2] if is_link else request.body.decode("ascii"),
                    keep_blank_values=True,
                    max_num_fields=FIELDS_MAX,
                    errors="strict",
                )
            except ValueError:
                raise Fault("MalformedQueryString", "the body is not form-encoded") from None
            form = dict(fields)
            if is_link:
                if form.get("Action") not in LINKS:
                    raise Fault("InvalidAction", "the API takes POST requests; the console is at /console")
                form["Version"] = SNS_VERSION
            version = form.get("Version", "")
            if version not in self._by_version:
                raise Fault(
                    "InvalidAction",
                    f"no service here has version {version or '(none was named)'} of its API: there are "
                    + ", ".join(each.name for each in self._by_version.values()),
                )
            service = self._by_version[version]
            operation = form.get("Action", "")
            if not is_link:
                self._check_signature(request, service)
            arguments = read_form(service.operation(operation).input_shape, form)
            result = await self._carry_out(service, operation, arguments, request)
            return _xml(200, write_result(service, operation, result, request_id))
        except Fault as fault:
            return _xml(*write_fault(service, fault, request_id))

    async def _document(
        self, kind: Kind, service: AwsService | None, operation: str, request: RawRequest
    ) -> Response:
        headers = {"smithy-protocol": "rpc-v2-cbor"} if kind == "cbor" else {}
        try:
            if service is None:
                raise Fault("UnknownOperationException", f"no service here has an operation {operation}")
            self._check_signature(request, service)
            model = service.operation(operation)
            arguments = read_document(kind, model.input_shape, request.body)
            result = await self._carry_out(service, operation, arguments, request)
            body = write_document(kind, model.output_shape, result)
            return Response(200, CONTENT_TYPES[kind], body, headers)
        except Fault as fault:
            status, body, more = write_document_fault(kind, service or self._first, fault)
            return Response(status, CONTENT_TYPES[kind], body, headers | more)

    def _region_of(self, request: RawRequest) -> str:
        _, region = claimed(request.headers)
        return region if region in self._other_regions else self._region

    def _check_signature(self, request: RawRequest, service: AwsService) -> None:
        check_signature(
            request.method,
            request.target,
            request.headers,
            request.body,
            self._secrets,
            datetime.now(UTC),
            service=service.signing_name,
            region=self._region_of(request),
        )

    async def _carry_out(
        self, service: AwsService, operation: str, arguments: Values, request: RawRequest
    ) -> Values | None:
        access_key = claimed(request.headers)[0] if request.method != "GET" else ""  # a link has no signature
        try:
            with audited(operation, arguments, access_key, request.client):
                service.check(operation, arguments)
                answer = await self._perform(service.name, operation, arguments, self._region_of(request))
        except Fault:
            raise
        except Exception as error:  # a bug of ours must not end the manager, and the client is told
            log.exception("internal error in %s %s", service.name, operation)
            text = f"internal error in {operation} ({error}): see the manager's log"
            raise Fault("InternalFailure", text, 500) from error
        return answer if answer is None else service.page(operation, arguments, answer)


def _xml(status: int, text: str) -> Response:
    return Response(status, "text/xml", text.encode())
