"""The names that 0.9 has for cluster_checks.py and its results."""

from client.inspection.cluster_checks import *  # noqa: F403
from client.inspection.cluster_checks import check_cluster
from client.inspection.finding import Finding

Risk = Finding
find_risks = check_cluster
