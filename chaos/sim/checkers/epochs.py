"""Checks that epochs never decrease, and that each version of a register has one content.

Rule 1: within one run of a process, its view of a shard only moves forward. A restart may forget what was not
yet saved. A *voter* must not forget its promises, and rule 2 would reveal that.

Rule 2: across all members, equal decided versions have equal content, and a higher version never has a lower
epoch.
"""

from chaos.sim.checkers import Violation


class EpochsRise:
    """Gets each change in a member's view of a decided shard configuration."""

    def __init__(self) -> None:
        self._known: dict[tuple[str, str], tuple[int, int]] = {}  # (life, shard) -> (epoch, version)
        # By shard and version: epoch, primary, in-sync set.
        self._decided: dict[tuple[str, int], tuple[int, str, frozenset[str]]] = {}
        self._highest: dict[str, tuple[int, int]] = {}  # shard -> (version, epoch) of the newest version

    def knows(
        self, life: str, shard: str, version: int, epoch: int, primary: str, in_sync: frozenset[str]
    ) -> None:
        """Records that the process run `life` regards `version` of the shard's register as decided.

        Raises:
            Violation: one of the two rules is broken.
        """
        before = self._known.get((life, shard), (0, 0))
        if epoch < before[0] or version < before[1]:
            raise Violation(
                f"epochs-rise: {life} knew shard {shard} at epoch {before[0]} (version {before[1]}) and now "
                f"holds epoch {epoch} (version {version}) to be decided"
            )
        self._known[life, shard] = (epoch, version)
        first = self._decided.setdefault((shard, version), (epoch, primary, in_sync))
        if first != (epoch, primary, in_sync):
            raise Violation(
                f"epochs-rise: shard {shard} version {version} was decided twice: epoch {first[0]} primary "
                f"{first[1]} with {_listed(first[2])}, and epoch {epoch} primary {primary} with"
                f" {_listed(in_sync)} at {life}"
            )
        older, newer = sorted([self._highest.get(shard, (0, 0)), (version, epoch)])
        if newer[1] < older[1]:
            raise Violation(
                f"epochs-rise: shard {shard} fell from epoch {older[1]} (version {older[0]}) to {newer[1]} "
                f"(version {newer[0]})"
            )
        self._highest[shard] = newer

    def counted_on(self, shard: str, before_epoch: int) -> frozenset[str]:
        """The last in-sync set that was decided under an epoch below `before_epoch`."""
        for version in range(self._highest.get(shard, (0, 0))[0], 0, -1):
            decided = self._decided.get((shard, version))  # None: no member saw this version
            if decided is not None and decided[0] < before_epoch:
                return decided[2]
        return frozenset()


def _listed(members: frozenset[str]) -> str:
    return ", ".join(sorted(members))
