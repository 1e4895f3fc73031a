"""Only the chart of 0.13 imports these from here, when its Job runs with this image."""

from deploy.local.access.certificates import KEY_BYTES, make_authority, write_certificate

__all__ = ["KEY_BYTES", "make_authority", "write_certificate"]
