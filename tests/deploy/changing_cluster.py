"""A model of a cluster that fails over and moves slots between any two requests of a deletion.

Real nodes cannot be made to do that at a chosen request, and hundreds of times in a test.
"""

from dataclasses import dataclass, field
from fnmatch import fnmatchcase
from functools import partial

from client.resp import ErrorReply
from client.topology import Address
from foundation.slots import slot_of
from node.engine.proxy.scan_steps import SLOT_BITS
from tests.support.in_process import HANG_UP, start_scripted

BLOCK_SLOTS = 4096  # slots move atomically in blocks of this size


def slot(key: str) -> int:
    return slot_of(key.encode())


@dataclass
class Member:
    id: str
    address: Address | None = None
    blocks: set[int] = field(default_factory=set)
    keys: set[str] = field(default_factory=set)
    lagging: set[str] = field(default_factory=set)  # the keys of a replica that has missed every deletion
    epoch: int = 1
    follows: str = ""
    is_dead: bool = False
    is_asked: bool = False  # its last command was ASKING
    requests: list[str] = field(default_factory=list)


class ChangingCluster:
    """Two primaries with half of the slots each.

    Attributes:
        before: is called with the member and each request. What it returns, if not None, is the reply.
        moving: the source and the target of each slot that moves key by key.
    """

    def __init__(self, keys) -> None:
        self.members = [Member("a" * 40, blocks={0, 1}), Member("b" * 40, blocks={2, 3})]
        self.moving: dict[int, tuple[Member, Member]] = {}
        self.slots_version = 0
        self.before = lambda _member, _words: None
        for key in keys:
            self.owner(slot(key)).keys.add(key)
            self.owner(slot(key)).lagging.add(key)

    async def start(self, nursery) -> Address:
        for member in self.members:
            member.address = await start_scripted(nursery, partial(self._answer, member))
        return self.members[0].address

    def add(self, **fields) -> Member:
        """One more member; call it before `start`."""
        self.members.append(Member("abcdef"[len(self.members)] * 40, **fields))
        return self.members[-1]

    def owner(self, number: int) -> Member:
        return next(each for each in self.members if number // BLOCK_SLOTS in each.blocks)

    def keys(self) -> set[str]:
        return set().union(*(each.keys for each in self.members if not each.is_dead))

    def fail_over(self, old: Member, new: Member) -> None:
        """The keys that `old` has deleted return. `new` may be the same member, after a restart."""
        blocks, keys, epoch = old.blocks, old.keys | old.lagging, old.epoch
        old.blocks, old.keys, old.lagging, old.is_dead = set(), set(), set(), True
        new.blocks, new.keys, new.epoch, new.follows, new.is_dead = blocks, keys, epoch + 1, "", False

    def move_block(self, block: int, target: Member) -> None:
        source = self.owner(block * BLOCK_SLOTS)
        moved = {key for key in source.keys if slot(key) // BLOCK_SLOTS == block}
        source.lagging = {key for key in source.lagging if slot(key) // BLOCK_SLOTS != block}
        source.keys -= moved
        source.blocks.remove(block)
        target.keys |= moved
        target.blocks.add(block)
        self.slots_version += 1

    def move_key(self, key: str) -> None:
        source, target = self.moving[slot(key)]
        if key in source.keys:
            source.keys.remove(key)
            target.keys.add(key)

    def _line(self, member: Member, asked: Member) -> str:
        flags = "myself," * (member is asked) + ("slave" if member.follows else "master")
        words = [member.id, f"{member.address}@1", flags + ",fail" * member.is_dead, member.follows or "-"]
        words += ["0 0", str(member.epoch + self.slots_version), "connected"]
        words += [f"{each * BLOCK_SLOTS}-{(each + 1) * BLOCK_SLOTS - 1}" for each in sorted(member.blocks)]
        for number, (source, target) in self.moving.items() if member is asked else ():
            words += [f"[{number}->-{target.id}]"] * (member is source)
            words += [f"[{number}-<-{source.id}]"] * (member is target)
        return " ".join(words)

    def _answer(self, member: Member, line: str) -> object:
        words = line.split()
        member.requests.append(line)
        if (reply := self.before(member, words)) is not None:
            return reply
        if member.is_dead:
            return HANG_UP
        is_asked, member.is_asked = member.is_asked, words == ["ASKING"]
        match words:
            case ["HELLO"]:
                return {"mode": "cluster", "role": "replica" if member.follows else "master"}
            case ["CLUSTER", "NODES"]:
                return "\n".join(self._line(each, member) for each in self.members)
            case ["CLUSTER", "INFO"]:
                return f"cluster_shard_epoch:{member.epoch}"
            case ["SCAN", cursor, "COUNT", _, "MATCH", pattern]:  # one slot with keys at a time
                slots = sorted({slot(key) for key in member.keys if slot(key) >= int(cursor) >> SLOT_BITS})
                found = [key for key in sorted(member.keys) if slots and slot(key) == slots[0]]
                following = slots[1] << SLOT_BITS if slots[1:] else 0
                return [str(following), [key for key in found if fnmatchcase(key, pattern)]]
            case ["UNLINK", key]:
                return self._unlink(member, key, is_asked)
            case ["ASKING" | "AUDITLOG" | "TYPE" | "WAIT", *_]:
                return b"+OK\r\n"
        return ErrorReply(f"ERR unknown command '{words[0]}'")

    def _unlink(self, member: Member, key: str, is_asked: bool) -> object:
        owner = self.owner(slot(key))
        source, target = self.moving.get(slot(key), (None, None))
        if member is source and key not in member.keys:
            return ErrorReply(f"ASK {slot(key)} {target.address}")
        if member is not owner and not (member is target and is_asked):
            return ErrorReply(f"MOVED {slot(key)} {owner.address}")
        had = key in member.keys
        member.keys.discard(key)
        return int(had)
