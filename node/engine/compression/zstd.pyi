"""The system's libzstd."""

LIBRARY: str

def load_zstd() -> None:
    """Raises OSError, with the remedy, if the library is missing or too old."""
