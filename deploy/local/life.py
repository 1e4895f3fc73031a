"""The life of a launcher, as one table. No I/O.

    CREATING --> STARTING --> SERVING --> STOPPING --> INTERRUPTED --> KILLING
                 STARTING --> SYNCING --> SERVING
                 ADOPTING --> SERVING
                 ADOPTING --> LEAVING
                              SERVING <-- STOPPING or INTERRUPTED, if a primary cannot save

The stage alone says whether the processes hold clients' data, what the exit of one means, and whether unsaved
data may be given up. first_start.py says in which stage a launcher begins.
"""

from enum import Enum
from typing import Final


class Stage(Enum):
    CREATING = "creating"  # a new cluster, to which no client can write yet
    STARTING = "starting"  # clients can write, or could before
    SYNCING = "syncing"  # clients use their data, while a replica gets its copy
    ADOPTING = "adopting"  # the processes of a dead launcher
    SERVING = "serving"
    STOPPING = "stopping"
    INTERRUPTED = "interrupted"  # stopping, and the next Ctrl-C kills
    KILLING = "killing"  # the only stage that gives up unsaved data
    LEAVING = "leaving"  # the launcher exits, and the processes keep running

    @property
    def is_starting(self) -> bool:
        """Whether the exit of a process fails the start. A restart would only hide its message."""
        return self in (Stage.CREATING, Stage.STARTING)

    @property
    def keeps_processes(self) -> bool:
        """Whether a process that dies is restarted, and all outlive a failure of the launcher."""
        return self in (Stage.SYNCING, Stage.ADOPTING, Stage.SERVING, Stage.LEAVING)

    @property
    def is_ending(self) -> bool:
        return self in (Stage.STOPPING, Stage.INTERRUPTED, Stage.KILLING, Stage.LEAVING)


class LifeEvent(Enum):
    OPEN = "clients are about to be served"
    WRITABLE = "a drop-in or a restored cluster takes writes"
    READY = "the start is complete"
    STOP = "SIGTERM, SHUTDOWN, or a failed start"
    INTERRUPT = "Ctrl-C"
    REFUSED = "the stop is called off"


# Any other pair changes nothing. So SIGTERM may be repeated, as with Redis.
TABLE: Final = {
    (Stage.CREATING, LifeEvent.OPEN): Stage.STARTING,
    (Stage.CREATING, LifeEvent.STOP): Stage.STOPPING,
    (Stage.CREATING, LifeEvent.INTERRUPT): Stage.INTERRUPTED,
    (Stage.STARTING, LifeEvent.WRITABLE): Stage.SYNCING,
    (Stage.STARTING, LifeEvent.READY): Stage.SERVING,
    (Stage.STARTING, LifeEvent.STOP): Stage.STOPPING,
    (Stage.STARTING, LifeEvent.INTERRUPT): Stage.INTERRUPTED,
    (Stage.SYNCING, LifeEvent.READY): Stage.SERVING,
    (Stage.SYNCING, LifeEvent.STOP): Stage.STOPPING,
    (Stage.SYNCING, LifeEvent.INTERRUPT): Stage.INTERRUPTED,
    (Stage.ADOPTING, LifeEvent.READY): Stage.SERVING,
    (Stage.ADOPTING, LifeEvent.STOP): Stage.STOPPING,
    (Stage.ADOPTING, LifeEvent.INTERRUPT): Stage.LEAVING,  # the data may be in memory only
    (Stage.SERVING, LifeEvent.STOP): Stage.STOPPING,
    (Stage.SERVING, LifeEvent.INTERRUPT): Stage.INTERRUPTED,
    (Stage.STOPPING, LifeEvent.INTERRUPT): Stage.INTERRUPTED,
    (Stage.INTERRUPTED, LifeEvent.INTERRUPT): Stage.KILLING,
    (Stage.STOPPING, LifeEvent.REFUSED): Stage.SERVING,
    (Stage.INTERRUPTED, LifeEvent.REFUSED): Stage.SERVING,  # the next Ctrl-C tries to save again
}


def next_stage(stage: Stage, event: LifeEvent) -> Stage:
    return TABLE.get((stage, event), stage)
