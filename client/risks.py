"""The name of cluster_checks.py that the manual of 0.8 gives."""

from client.inspection.risks import *  # noqa: F403
