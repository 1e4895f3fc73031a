from collections.abc import Callable

class Leases:
    """Leases against cache stampedes. See leases.pyx."""

    def __len__(self) -> int: ...
    def end_all(self, database: int, is_flushed: Callable[[bytes], bool] | None = None) -> None: ...
