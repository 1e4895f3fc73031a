"""The one rule for a facility that old kernels and sandboxes may lack (docs/reference/kernels.md)."""

import errno
from types import TracebackType
from typing import Final

# Old container profiles answer every call that they do not know with EPERM.
_MISSING: Final = frozenset({errno.ENOSYS, errno.ENOPROTOOPT, errno.EOPNOTSUPP, errno.EPERM, errno.EACCES})


class IfSupported:
    """Skips the rest of its block if the kernel lacks or forbids a call in it. Other errors pass."""

    def __enter__(self) -> None:
        return None

    def __exit__(self, _kind: object, error: BaseException | None, _trace: TracebackType | None) -> bool:
        return isinstance(error, OSError) and error.errno in _MISSING
