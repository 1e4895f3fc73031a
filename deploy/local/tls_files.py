"""Only the chart of 0.13 imports this from here, when its Job runs with this image."""

from deploy.local.access.tls_files import tls_directory

__all__ = ["tls_directory"]
