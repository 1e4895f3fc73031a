from collections.abc import Buffer

def pack(plain: bytes) -> bytes:
    """The LZF form of up to 65,536 bytes; empty when it would not be shorter."""

def unpack(packed: Buffer, plain_bytes: int) -> bytes:
    """Decompresses LZF. The caller passes the length of the result.

    Raises:
        ValueError: `packed` is not the LZF form of `plain_bytes` bytes.
    """
