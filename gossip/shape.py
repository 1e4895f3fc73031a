"""A cluster's shape: its desired topology, in shards and replicas. Voters decide it, and members reach it.

The shape is stored in a register. Older members refuse unknown register names, and refuse to join a cluster
that has one. But they store and spread a shard without a primary or slots, whatever other fields it has. So
this register is named and formatted like such a shard.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable, Mapping
from dataclasses import dataclass, replace
from typing import Final

from gossip.votes import MessageError, Plain

SHAPE_REGISTER: Final = "shard/shape"
COPIES_MAX: Final = 6
SHARDS_MAX: Final = 500
SPARE_MAX: Final = 4_096


class ShapeError(ValueError):
    """No cluster can have this shape; the text says what to change."""


@dataclass(frozen=True, slots=True)
class Shape:
    """The desired number of `shards`, and of `replicas` per shard."""

    shards: int
    replicas: int

    def __post_init__(self) -> None:
        if not 1 <= self.shards <= SHARDS_MAX:
            raise ShapeError(f"--shards {self.shards}: choose 1 to {SHARDS_MAX}")
        if not 0 <= self.replicas < COPIES_MAX:
            raise ShapeError(f"--replicas {self.replicas}: choose 0 to {COPIES_MAX - 1}")

    @property
    def nodes(self) -> int:
        return self.shards * (1 + self.replicas)

    def __str__(self) -> str:
        shards = f"{self.shards} shard{'s' * (self.shards > 1)}"
        if not self.replicas:
            return f"{shards} without replicas"

        replicas = f"{self.replicas} replica{'s' * (self.replicas > 1)}"
        return f"{shards} with {replicas}{' each' * (self.shards > 1)}"


@dataclass(frozen=True, slots=True)
class Wish:
    """The value of the shape register.

    Attributes:
        settled: the cluster has reached this shape. From then on slots move only to a shard that has none, or
            out of a surplus shard, because operators may prefer uneven shares.
        spare: the ids of nodes that are about to be removed, and so must get no role.
        asked: the shape in the pods' configuration when it was last applied; None if never.
    """

    shape: Shape
    settled: bool = False
    spare: tuple[str, ...] = ()
    asked: Shape | None = None

    def to_data(self) -> Plain:
        data: dict[str, Plain] = {
            "primary": "", "in_sync": (), "epoch": 0,
            "shards": self.shape.shards, "replicas": self.shape.replicas, "settled": self.settled,
            "spare": self.spare,
        }  # fmt: skip
        if self.asked is not None:
            data["asked"] = (self.asked.shards, self.asked.replicas)
        return data

    @classmethod
    def from_data(cls, data: Plain) -> Wish | None:
        """The inverse of `to_data`. Returns None if no shape is wanted.

        Raises:
            MessageError: the content is invalid.
        """
        if data is None:
            return None
        if not isinstance(data, Mapping):
            raise MessageError(f"register '{SHAPE_REGISTER}' does not hold a map")

        shards, replicas = data.get("shards", 0), data.get("replicas", 0)
        spare, asked = data.get("spare", ()), data.get("asked")
        if shards == 0:
            return None
        if not isinstance(spare, tuple | list) or len(spare) > SPARE_MAX:
            raise MessageError(f"register '{SHAPE_REGISTER}' holds no list of spare nodes")

        return cls(
            _shape(shards, replicas),
            data.get("settled") is True,
            tuple(str(each) for each in spare),
            _shape(*asked) if isinstance(asked, tuple | list) and len(asked) == 2 else None,
        )


def _shape(shards: Plain, replicas: Plain) -> Shape:
    if type(shards) is not int or type(replicas) is not int:
        raise MessageError(f"register '{SHAPE_REGISTER}' holds no numbers of shards and replicas")
    try:
        return Shape(shards, replicas)
    except ShapeError as error:
        raise MessageError(f"register '{SHAPE_REGISTER}': {error}") from None


NO_WISH: Final[Plain] = {"primary": "", "in_sync": (), "epoch": 0, "shards": 0}

# -- changes of the register: pure, and safe to apply again to their own result


def wanting(shape: Shape | None) -> Callable[[Plain], Plain]:
    """A change that sets the wanted shape, with even shares. None stops automatic scaling.

    It takes back a removal that nobody has finished. The marks of pods stay: each looks after its own.
    """

    def change(data: Plain) -> Plain:
        wish = Wish.from_data(data)
        if shape is None:
            return NO_WISH
        if wish is None or wish.asked is None:
            return Wish(shape).to_data()
        return replace(wish, shape=shape, settled=False).to_data()

    return change


def wanting_without(shape: Shape, spare: Iterable[str]) -> Callable[[Plain], Plain]:
    """A change that sets the wanted shape, and marks exactly these members as spare.

    Uneven shares stay, unless slots have to move anyway.
    """
    leaving = tuple(sorted(set(spare)))

    def change(data: Plain) -> Plain:
        wish = Wish.from_data(data) or Wish(shape, settled=True)
        return replace(wish, shape=shape, spare=leaving).to_data()

    return change


def settling(shape: Shape, settled: bool) -> Callable[[Plain], Plain]:
    """A change that marks this shape as reached or not. It does nothing if another is wanted by then."""

    def change(data: Plain) -> Plain:
        wish = Wish.from_data(data)
        if wish is None or wish.shape != shape or wish.settled == settled:
            return data
        return replace(wish, settled=settled).to_data()

    return change


def configured(asked: Shape, shards: int) -> Callable[[Plain], Plain]:
    """A change that adopts the shape in the pods' configuration, if that configuration has changed.

    Args:
        shards: the current number of shards. If it differs from `asked` and no shape was ever wanted, the
            cluster keeps its shards.
    """

    def change(data: Plain) -> Plain:
        wish = Wish.from_data(data)
        if wish is None:
            fits = data is None and asked.shards == shards
            return Wish(asked, settled=True, asked=asked).to_data() if fits else data

        if wish.asked == asked:
            return data
        # Without an earlier configuration to compare with, we cannot tell that it has changed.
        if wish.asked is None:
            return replace(wish, asked=asked).to_data()

        is_reached = wish.settled and wish.shape == asked
        return replace(wish, shape=asked, settled=is_reached, asked=asked).to_data()

    return change


def filling(nodes: int) -> Callable[[Plain], Plain]:
    """A change that sets the wanted number of shards to as many as `nodes` nodes can form."""

    def change(data: Plain) -> Plain:
        wish = Wish.from_data(data)
        if wish is None:
            return data

        shards = max(1, min(nodes // (1 + wish.shape.replicas), SHARDS_MAX))
        if shards == wish.shape.shards:
            return data
        return replace(wish, shape=replace(wish.shape, shards=shards), settled=False).to_data()

    return change


def sparing(member_id: str, present: Iterable[str], *, spare: bool = True) -> Callable[[Plain], Plain]:
    """A change that marks this member as spare, or with `spare=False` removes the mark.

    Args:
        present: the ids of all members. Other ids are dropped from the list of spares.
    """
    known = frozenset(present)

    def change(data: Plain) -> Plain:
        wish = Wish.from_data(data)
        if wish is None:
            return data

        others = tuple(each for each in wish.spare if each != member_id and each in known)
        changed = replace(wish, spare=(*others, member_id) if spare else others)
        if frozenset(changed.spare) == frozenset(wish.spare):
            return data
        return replace(changed, settled=False).to_data()

    return change
