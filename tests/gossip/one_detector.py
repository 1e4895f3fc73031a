"""Drives one detector core by hand."""

from random import Random

from gossip.actions import (
    Send,
)
from gossip.config import GossipConfig
from gossip.detector import Action, Detector
from gossip.messages import (
    Ack,
    Claim,
    Envelope,
    MemberRecord,
    Message,
    Meta,
    Ping,
    Vitals,
)

ME, A, B, C, D = (digit * 40 for digit in "0abcd")
CONFIG = GossipConfig()
START_MS = 10_000


def meta(member: str, shard_id: str = "") -> Meta:
    number = int(member[0], 16) + 1
    return Meta(f"10.0.0.{number}", 7000, 17000, "node", "", shard_id, 1, "test")


def detector(*others: str, voters: tuple[str, ...] = ()) -> Detector:
    core = Detector(ME, meta(ME), 3, CONFIG, Random(1), START_MS)
    core.set_decided(voters, 0, 0, lambda _member: False)
    core.merge(tuple(MemberRecord("alive", other, 1, meta(other), -1) for other in others), ME, START_MS)
    quiet(core)
    return core


def quiet(core: Detector) -> None:
    """Forget what piled up: actions and news."""
    core.actions()
    while core.news.take(10_000, 1):
        pass


def deliver(
    core: Detector,
    sender: str,
    message: Message,
    *news: Claim,
    now_ms: int = START_MS,
    vitals: Vitals | None = None,
) -> list[Action]:
    envelope = Envelope(sender, vitals or Vitals(1, -1, 0, 0), message, news)
    core.receive(envelope, meta(sender).bus_address, now_ms)
    return core.actions()


def sent(actions: list[Action], kind: type[Message]) -> list[Send]:  # type: ignore[valid-type]
    sends = [action for action in actions if isinstance(action, Send)]
    return [send for send in sends if isinstance(send.envelope.message, kind)]


def run(core: Detector, until_ms: int, answering: tuple[str, ...] = ()) -> list[Action]:
    """Tick whenever due; pings to members in `answering` are answered 1 ms later."""
    actions: list[Action] = []
    while (now_ms := core.next_due_ms()) <= until_ms:
        core.tick(now_ms)
        new = core.actions()
        actions.extend(new)
        for ping in sent(new, Ping):
            message = ping.envelope.message
            assert isinstance(message, Ping)
            if message.target in answering:
                actions.extend(deliver(core, message.target, Ack(message.sequence), now_ms=now_ms + 1))
    return actions
