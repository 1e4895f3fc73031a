class Leases:
    """Leases against cache stampedes. See leases.pyx."""

    def __len__(self) -> int: ...
