"""deploy/helm/make_keys.py imports this from here, also with the image of another version."""

from deploy.local.access.tls_files import tls_directory

__all__ = ["tls_directory"]
