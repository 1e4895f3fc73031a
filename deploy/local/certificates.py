"""deploy/helm/make_keys.py imports these from here, also with the image of another version."""

from deploy.local.access.certificates import KEY_BYTES, make_authority, write_certificate

__all__ = ["KEY_BYTES", "make_authority", "write_certificate"]
