"""The name of client/inspection/health.py that the manual of 0.8 gives."""

from client.inspection.health import *  # noqa: F403
