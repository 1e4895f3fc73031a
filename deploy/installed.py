"""What tells the members that `apply` and `setup` have installed."""

from typing import Final

INSTALLED: Final = "/etc/grapevine"  # where a process finds its files, also in a container
CONTAINERS_MACHINE: Final = "host"  # the parameter `machine` of all containers of a Compose file
