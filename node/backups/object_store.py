"""A client for S3-compatible stores, on botocore (the extra `s3`). All calls block.

The endpoint, region and credentials come from AWS's usual environment variables, files and roles. Requests
carry Content-MD5 instead of AWS's newer checksums, and all parts but the last have one size, because several
other stores accept nothing else.
"""

from __future__ import annotations

import base64
import hashlib
import math
import os
import random
import time
from collections.abc import Generator, Iterator
from contextlib import contextmanager, suppress
from dataclasses import dataclass
from typing import Any, Final
from urllib.parse import urlsplit

from client.errors import Failed
from node.config.s3_url import S3Url

PART_BYTES_MIN: Final = 5 << 20  # S3's limits
PARTS_MAX: Final = 10_000
PATIENCE_S: Final = 30.0  # from a request's first failure. A node waits 60 s for the reader of its snapshot
PAUSE_S: Final = 0.1
PAUSE_MAX_S: Final = 2.0
CONNECT_S: Final = 10
SILENCE_S: Final = 30
CLEAN_UP_S: Final = 5
CONNECTIONS: Final = 64

_PASSING_STATUSES: Final = (408, 429, 500, 502, 503, 504)
_PASSING_CODES: Final = ("RequestTimeout", "ConditionalRequestConflict", "OperationAborted")
_CHECK_KEYS: Final = "check AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY"
_REMEDIES: Final = {
    "NoSuchBucket": "create the bucket first",
    "InvalidAccessKeyId": _CHECK_KEYS,
    "SignatureDoesNotMatch": _CHECK_KEYS,
    "AccessDenied": "docs/operate/backup.md lists the permissions",
    "403": "check the credentials and their permissions",
    "NoCredentialsError": "set AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY, or AWS_PROFILE",
    "EndpointConnectionError": "check AWS_ENDPOINT_URL_S3 and the network",
    "SSLError": "AWS_CA_BUNDLE names a private CA",
}


class StoreError(Failed):
    """The store refuses or does not answer. `code`: S3's error code, or the name of botocore's exception."""

    def __init__(self, text: str, code: str = "") -> None:
        super().__init__(text)
        self.code = code


@dataclass(frozen=True, slots=True)
class StoredObject:
    """`modified_ms`: Unix time."""

    url: S3Url
    size_bytes: int
    modified_ms: int


class _Retries:
    """The attempts at one request, or at one place of a download."""

    def __init__(self, attempts_max: int | None) -> None:
        self._attempts_left = attempts_max or math.inf
        self._give_up_s = math.inf if attempts_max else time.monotonic() + PATIENCE_S
        self._pause_s = PAUSE_S

    def pause_s(self) -> float | None:
        """Call it after each failure. Returns the time until the next attempt, or None to give up."""
        self._attempts_left -= 1
        self._pause_s = min(2 * self._pause_s, PAUSE_MAX_S)
        if self._attempts_left <= 0 or time.monotonic() > self._give_up_s:
            return None
        return random.uniform(self._pause_s / 2, self._pause_s)


def _will_pass(response: Any, error: Exception | None) -> bool:
    """Whether a request has failed for a passing reason. botocore gives either a response or an error."""
    from botocore.exceptions import ConnectionError, HTTPClientError, SSLError  # noqa: PLC0415

    if response is not None:
        http, content = response
        return http.status_code in _PASSING_STATUSES or content.get("Error", {}).get("Code") in _PASSING_CODES
    if isinstance(error, SSLError) and "CERTIFICATE_VERIFY" in str(error):
        return False
    return isinstance(error, ConnectionError | HTTPClientError)


class ObjectStore:
    """The store that the environment names. Threads may share it.

    Raises (as all methods):
        StoreError: botocore is missing, its settings are unusable, or a request failed after all retries.
    """

    def __init__(self) -> None:
        try:
            import botocore.session  # noqa: PLC0415  an extra, and 40 MB that no node should carry
        except ImportError:
            raise StoreError(
                "s3:// needs botocore: in a checkout `sh deploy/prepare.sh s3` installs it, with a wheel pip"
                " install 'grapevine_cache-….whl[s3]'"
            ) from None
        self._session = botocore.session.get_session()
        with _explained("cannot use the S3 settings"):
            self._attempts_max: int | None = self._session.get_config_variable("max_attempts")
        self._client = self._connect(CONNECT_S, SILENCE_S, {})
        self._client.meta.events.register_last("needs-retry.s3", self._retry_pause_s)
        # For cleaning up after a failure, when the store may be gone.
        self._impatient = self._connect(CLEAN_UP_S, CLEAN_UP_S, {"total_max_attempts": 1})

    def _connect(self, connect_s: float, silence_s: float, attempts: dict[str, int]) -> Any:
        from botocore.config import Config  # noqa: PLC0415

        config = Config(
            connect_timeout=connect_s, read_timeout=silence_s, retries={"mode": "standard", **attempts},
            max_pool_connections=CONNECTIONS, request_checksum_calculation="when_required",
            response_checksum_validation="when_required",
        )  # fmt: skip
        with _explained("cannot use the S3 settings"):
            # botocore reads only AWS_DEFAULT_REGION, although AWS's other tools prefer AWS_REGION.
            return self._session.create_client("s3", os.environ.get("AWS_REGION") or None, config=config)

    def _retry_pause_s(
        self, request_dict: Any, response: Any, caught_exception: Exception | None, **_: object
    ) -> float | None:
        """Goes on where botocore gives up: its pauses last a second in all, and all threads share a quota."""
        if not _will_pass(response, caught_exception):
            return None
        retries: _Retries = request_dict["context"].setdefault("grapevine", _Retries(self._attempts_max))
        return retries.pause_s()

    def call(self, verb: str, url: S3Url, operation: str, *, retry: bool = True, **fields: object) -> Any:
        """One S3 operation on the bucket of `url`. An error begins with "cannot `verb` `url`"."""
        client = self._client if retry else self._impatient
        with _explained(f"cannot {verb} {url} at {urlsplit(client.meta.endpoint_url).hostname}"):
            return getattr(client, operation)(Bucket=url.bucket, **fields)

    def find(self, url: S3Url) -> StoredObject | None:
        """The object with exactly this key, or None."""
        if not url.key:
            return None
        try:
            found = self.call("read", url, "head_object", Key=url.key)
        except StoreError as error:
            if error.code in ("404", "NoSuchKey"):
                return None
            raise
        return StoredObject(url, found["ContentLength"], int(found["LastModified"].timestamp() * 1000))

    def below(self, url: S3Url) -> tuple[list[StoredObject], list[S3Url]]:
        """The objects and the prefixes directly below a prefix, like the files and folders of a directory."""
        objects, prefixes, more = [], [], dict[str, Any]()
        while True:
            page = self.call("list", url, "list_objects_v2", Prefix=url.prefix, Delimiter="/", **more)
            for each in page.get("Contents", ()):
                if each["Key"] != url.prefix:  # consoles create such an object for a "folder"
                    modified_ms = int(each["LastModified"].timestamp() * 1000)
                    objects.append(StoredObject(S3Url(url.bucket, each["Key"]), each["Size"], modified_ms))
            prefixes += [S3Url(url.bucket, each["Prefix"][:-1]) for each in page.get("CommonPrefixes", ())]
            if not page.get("IsTruncated"):
                return objects, prefixes
            more = {"ContinuationToken": page["NextContinuationToken"]}

    def read(self, url: S3Url, piece_bytes: int) -> Generator[bytes]:
        """An object's content. After a broken connection, it continues where it stopped."""
        done_bytes = 0
        retries: _Retries | None = None
        rest = dict[str, Any]()

        while True:
            response = self.call("read", url, "get_object", Key=url.key, **rest)
            if rest and not response.get("ContentRange", "").startswith(f"bytes {done_bytes}-"):
                response["Body"].close()
                raise StoreError(f"cannot read {url}: the store cannot continue a broken download")

            try:
                with _explained(f"cannot read {url} after {done_bytes} bytes"):
                    while piece := response["Body"].read(piece_bytes):
                        done_bytes += len(piece)
                        retries = None
                        yield piece
                return
            except StoreError:
                retries = retries or _Retries(self._attempts_max)
                if (pause_s := retries.pause_s()) is None:
                    raise
            finally:
                response["Body"].close()

            time.sleep(pause_s)
            rest = {"Range": f"bytes={done_bytes}-", "IfMatch": response["ETag"]}

    def create(self, url: S3Url, content: bytes) -> None:
        """Writes a small object, unless another one has this key and the store can check that."""
        fields = {"Key": url.key, "Body": content, "ContentMD5": _md5(content)}
        try:
            self.call("write", url, "put_object", retry=True, IfNoneMatch="*", **fields)
        except StoreError as error:
            if error.code == "NotImplemented":
                self.call("write", url, "put_object", retry=True, **fields)
            elif error.code != "PreconditionFailed":
                raise
            # If equal, our own earlier attempt wrote it.
            elif b"".join(self.read(url, len(content) + 1)) != content:
                raise StoreError(f"{url} already exists", error.code) from None

    def delete(self, url: S3Url, *, retry: bool = True) -> None:
        """A missing object is no error."""
        self.call("delete", url, "delete_object", retry=retry, Key=url.key)

    def unfinished_uploads(self, url: S3Url) -> list[tuple[S3Url, str]]:
        """The keys and ids of up to 1,000 uploads below a prefix. They are invisible, but cost money."""
        found = self.call("list the uploads of", url, "list_multipart_uploads", Prefix=url.prefix)
        return [(S3Url(url.bucket, each["Key"]), each["UploadId"]) for each in found.get("Uploads", ())]

    def abort_upload(self, url: S3Url, upload_id: str) -> None:
        self.call("abort", url, "abort_multipart_upload", retry=False, Key=url.key, UploadId=upload_id)


class Upload:
    """A multipart upload that holds one part in memory. The object appears with `finish`.

    Args:
        expected_bytes: an estimate; the object may be up to four times as large.

    Raises (as all methods but `discard`):
        StoreError: a request failed after all retries.
    """

    def __init__(self, store: ObjectStore, url: S3Url, expected_bytes: int) -> None:
        self._store, self._url = store, url
        self._part_bytes = max(PART_BYTES_MIN, 4 * expected_bytes // PARTS_MAX)
        self._buffer = bytearray()
        self._parts: list[dict[str, object]] = []
        self._size_bytes = 0
        self._finished = False
        self._id = store.call("write", url, "create_multipart_upload", Key=url.key)["UploadId"]

    def write(self, data: bytes) -> None:
        """Appends data."""
        self._size_bytes += len(data)
        rest = memoryview(data)
        while rest:
            room_bytes = self._part_bytes - len(self._buffer)
            self._buffer += rest[:room_bytes]
            rest = rest[room_bytes:]
            if len(self._buffer) == self._part_bytes:
                self.flush()

    def flush(self) -> None:
        """Sends the buffer as a part. Only the last part may be short."""
        if self._buffer or not self._parts:
            body, self._buffer, number = self._buffer, bytearray(), len(self._parts) + 1
            sent = self._call("upload_part", PartNumber=number, Body=body, ContentMD5=_md5(body))
            self._parts.append({"PartNumber": number, "ETag": sent["ETag"]})

    def finish(self) -> None:
        """Returns when the store has the whole object."""
        self.flush()
        try:
            self._call("complete_multipart_upload", MultipartUpload={"Parts": self._parts})
        except StoreError as error:
            if error.code != "NoSuchUpload":  # a retry gets this if only the first response was lost
                raise
        found = self._store.find(self._url)
        if found is None or found.size_bytes != self._size_bytes:
            kept_bytes = found.size_bytes if found else 0
            raise StoreError(
                f"cannot write {self._url}: the store kept {kept_bytes} of {self._size_bytes} bytes"
            )
        self._finished = True

    def discard(self) -> None:
        """Frees the parts, if the store answers. After `finish` it does nothing."""
        if not self._finished:
            with suppress(StoreError):  # the caller reports the failure that led here
                self._store.abort_upload(self._url, self._id)

    def _call(self, operation: str, **fields: Any) -> Any:
        return self._store.call("write", self._url, operation, Key=self._url.key, UploadId=self._id, **fields)


def _md5(content: bytes | bytearray) -> str:
    return base64.b64encode(hashlib.md5(content, usedforsecurity=False).digest()).decode()


@contextmanager
def _explained(what: str) -> Iterator[None]:
    """Turns the errors of botocore and its HTTP library into a StoreError of one line."""
    from botocore.exceptions import BotoCoreError, ClientError  # noqa: PLC0415
    from botocore.parsers import ResponseParserError  # noqa: PLC0415
    from urllib3.exceptions import HTTPError  # noqa: PLC0415

    try:
        yield
    except ClientError as error:
        found = error.response.get("Error", {})
        code = str(found.get("Code", ""))
        raise _store_error(what, code, f"{found.get('Message') or 'the store refuses'} ({code})") from None
    except ResponseParserError:
        raise StoreError(f"{what}: the response is not S3's: check AWS_ENDPOINT_URL_S3") from None
    except (BotoCoreError, HTTPError, ValueError, OSError) as error:  # ValueError: a malformed endpoint
        raise _store_error(what, type(error).__name__, str(error)) from None


def _store_error(what: str, code: str, reason: str) -> StoreError:
    remedy = f": {_REMEDIES[code]}" if code in _REMEDIES else ""
    return StoreError(f"{what}: {' '.join(reason.split())[:300]}{remedy}", code)
