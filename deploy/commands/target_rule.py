"""The rule by which every command chooses its cluster (docs/reference/command-line.md). No I/O."""

from pathlib import Path
from typing import NamedTuple

from deploy.commands.common_options import DIRECTORY


class Target(NamedTuple):
    """The cluster that a command means.

    Attributes:
        directory: the cluster's. None stands for the address in the options, or else the default one.
        is_named: an option has chosen it.
    """

    directory: Path | None
    is_named: bool


def choose_target(
    named_directory: Path | None, *, has_address: bool, has_cluster_here: bool, manages_processes: bool
) -> Target:
    """An address, else --dir, else the working directory's cluster, else the default address.

    Args:
        has_cluster_here: DIRECTORY holds a cluster. A stopped or damaged one counts, because whatever
            answers at its ports is then another cluster. Only a command that changes nothing skips it.
        manages_processes: the command starts or stops processes, so it never tries the default address.
    """
    if has_address:
        return Target(None, is_named=True)
    if named_directory is not None:
        return Target(named_directory, is_named=True)
    return Target(DIRECTORY if has_cluster_here or manages_processes else None, is_named=False)
