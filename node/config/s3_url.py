"""`s3://BUCKET/KEY`: the name of an object, or of a prefix, in an S3-compatible store. No I/O."""

from __future__ import annotations

import re
from dataclasses import dataclass
from pathlib import Path
from typing import Final

SCHEME: Final = "s3://"
# Wider than AWS's rule for new buckets, because old buckets and other stores have such names.
_BUCKET: Final = re.compile(r"[A-Za-z0-9][A-Za-z0-9._-]{1,254}")
_ANY_SCHEME: Final = re.compile(r"[A-Za-z][A-Za-z0-9+]*://|s3:/", re.IGNORECASE)


@dataclass(frozen=True, slots=True)
class S3Url:
    """`key` has no slash at either end; '' is the whole bucket."""

    bucket: str
    key: str = ""

    @classmethod
    def parse(cls, text: str) -> S3Url:
        """Raises ValueError. The message does not repeat the text, which may hold a secret key."""
        bucket, _, key = text.removeprefix(SCHEME).removesuffix("/").partition("/")
        if not text.startswith(SCHEME) or not _BUCKET.fullmatch(bucket):
            raise ValueError(
                "write it as s3://BUCKET/PREFIX; the endpoint and the credentials come from AWS's environment"
                " variables or files (docs/operate/backup.md)"
            )
        if key and ({"", ".", ".."} & set(key.split("/")) or not key.isprintable()):
            raise ValueError("a key in s3://BUCKET/KEY must not contain //, . or .. or control characters")
        return cls(bucket, key)

    @property
    def name(self) -> str:
        """The last part of the key."""
        return self.key.rpartition("/")[2]

    @property
    def prefix(self) -> str:
        """The beginning of all keys below this one."""
        return f"{self.key}/" if self.key else ""

    def __truediv__(self, name: str) -> S3Url:
        return S3Url(self.bucket, self.prefix + name)

    def __str__(self) -> str:
        return f"{SCHEME}{self.bucket}/{self.key}".removesuffix("/")


type Location = Path | S3Url


def parse_location(text: str) -> Location:
    """An S3 URL, or an absolute path.

    Raises:
        ValueError: it is a malformed S3 URL, or another kind of URL, which must not become a local directory.
    """
    return S3Url.parse(text) if _ANY_SCHEME.match(text) else Path(text).absolute()
