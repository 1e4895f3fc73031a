"""Verifies AWS Signature Version 4.

botocore's signer computes the expected signature.
"""

from __future__ import annotations

import hashlib
import hmac
import re
from collections.abc import Mapping
from datetime import UTC, datetime
from typing import Final

from botocore.auth import SigV4Auth
from botocore.awsrequest import AWSRequest
from botocore.credentials import Credentials

from manage.wire.faults import Fault

SKEW_S: Final = 900
_AUTHORIZATION: Final = re.compile(
    r"AWS4-HMAC-SHA256 Credential=([^/,]+)/(\d{8})/([^/,]+)/([^/,]+)/aws4_request,\s*"
    r"SignedHeaders=([^,\s]+),\s*Signature=([0-9a-f]{64})"
)


def claimed(headers: Mapping[str, str]) -> tuple[str, str]:
    """The access key and the region that a request's signature names, unverified; '' without a signature."""
    found = _AUTHORIZATION.match(headers.get("authorization", ""))
    return (found[1], found[3]) if found else ("", "")


def check_signature(
    method: str,
    target: str,
    headers: Mapping[str, str],
    body: bytes,
    secrets: Mapping[str, str],
    now: datetime,
    *,
    service: str,
    region: str,
) -> None:
    """Raises a Fault unless the request was signed with one of our keys, for us, not long ago.

    Args:
        target: path and query as they came.
        headers: names in small letters.
        secrets: by access key.
        service: the signing name of the service that the request calls.
        region: the manager's.
    """
    found = _AUTHORIZATION.match(headers.get("authorization", ""))
    if found is None:
        raise Fault("MissingAuthenticationToken", "the request is not signed (signature version 4)", 403)

    key, day, signed_region, signed_service, names, signature = found.groups()
    secret = secrets.get(key)
    if secret is None:
        raise Fault(
            "InvalidClientTokenId",
            f"the access key {key} is unknown: run the export lines that grapevine manage printed at its"
            " start, or use a key of its --credentials file",
            403,
        )

    if signed_service != service:
        raise Fault(
            "SignatureDoesNotMatch",
            f"the request is signed for the service {signed_service}: sign it for {service}",
            403,
        )
    if signed_region != region:
        raise Fault(
            "SignatureDoesNotMatch",
            f"the request is signed for the region {signed_region}: set the client's region to {region}, or"
            f" start grapevine manage with --region {signed_region}",
            403,
        )

    stamp = headers.get("x-amz-date", "")
    try:
        signed_at = datetime.strptime(stamp, "%Y%m%dT%H%M%SZ").replace(tzinfo=UTC)
    except ValueError:
        raise Fault(
            "IncompleteSignature", "the header X-Amz-Date is missing or not a valid time", 403
        ) from None
    if abs((now - signed_at).total_seconds()) > SKEW_S or not stamp.startswith(day):
        raise Fault(
            "RequestExpired",
            f"the request was signed at {signed_at:%F %T}, but the server time is {now:%F %T} UTC:"
            " synchronize the clocks",
            403,
        )

    signed = names.split(";")
    if "host" not in signed:
        raise Fault("IncompleteSignature", "the header Host must be signed", 403)
    digest = headers.get("x-amz-content-sha256")
    if digest is not None and digest != hashlib.sha256(body).hexdigest():
        raise Fault("SignatureDoesNotMatch", "X-Amz-Content-SHA256 does not match the body", 403)

    signer = SigV4Auth(Credentials(key, secret), service, region)
    request = AWSRequest(
        method=method,
        url=f"http://{headers.get('host', '')}{target}",
        data=body,
        headers={name: headers.get(name, "") for name in signed},
    )
    # botocore would skip headers that it never signs itself; the Java SDK 1 signs User-Agent.
    signer.headers_to_sign = lambda _request: request.headers
    request.context["timestamp"] = stamp

    wanted = signer.signature(signer.string_to_sign(request, signer.canonical_request(request)), request)
    if not hmac.compare_digest(wanted, signature):
        raise Fault(
            "SignatureDoesNotMatch",
            f"the signature was not made with the secret of the access key {key}",
            403,
        )
