"""Runs one sequence on a new cluster, and holds each step to four promises.

- Exit status 0 means that what the command said is true, and stays true through all later steps.
- A refusal, and --dry-run, have changed nothing.
- The opposite command brings back the state before, also during harm, which comes with a warning.
- `down` and `up` give the same cluster, and a backup that was whole stays so.
"""

from __future__ import annotations

import json
import os
import signal
import socket
import sys
import time
from collections.abc import Callable, Sequence
from contextlib import ExitStack, suppress
from pathlib import Path
from random import Random
from typing import Final

import trio

from chaos.launching import run_command
from chaos.lifecycle.model import Failure
from chaos.lifecycle.operator.key_files import TlsFiles, obeying_modes
from chaos.lifecycle.operator.look import KEY_COUNT, OBSERVER, VALUE, Look, admits, at, look
from chaos.lifecycle.operator.steps import (
    DOWN_AND_UP,
    DRAWS,
    MEMBERS_PASSWORD,
    MEMORY_FACTS,
    Action,
    Result,
    Step,
    first_options,
    has_warned,
)
from client.call import call, connect
from client.connection import NoAnswer
from client.errors import Failed
from client.login import PASSWORD_VARIABLE, log_in_as
from client.resp import ErrorReply, encode_command
from deploy.local.record import existing_record
from foundation.slots import slot_of
from node.backups.local_backup import make_kept

STEPS: Final = 12
COMMAND_S: Final = 150
SETTLE_S: Final = 60  # only a failure takes that long
INTERRUPTED: Final = 130
# The commands that must take --dry-run.
CHANGING: Final = frozenset(
    {
        "up", "down", "restart", "apply", "setup", "scale", "rebalance", "drain", "remove", "enable-cluster",
        "delete",
        "disconnect", "backup", "backups", "restore", "follow", "recover", "config set", "config reset",
        "namespace set", "namespace delete", "database spread", "database whole", "seal",
    }
)  # fmt: skip
HABITS: Final = ("dry-run", "ctrl-c", "other-ways")
"""A sequence may have these besides its kinds of steps."""


def drawn_events(seed: int) -> list[str]:
    """A few kinds of steps, each of them often, so that rare pairs meet. Habits come first."""
    rng = Random(seed)
    kinds = rng.sample(list(DRAWS), rng.randint(3, 6))
    habits = [each for each in HABITS if rng.random() < 0.3]
    return [f"{name}:{number}" for number, name in enumerate([*habits, *rng.choices(kinds, k=STEPS)])]


class Operator:
    """Args:
    program: the words that start `grapevine`.
    directory: an empty one for the cluster and its backups.
    """

    def __init__(self, program: Sequence[str], directory: Path, seed: int) -> None:
        self._program, self._directory, self._seed = obeying_modes(program), directory, seed
        self._cluster = directory / "cluster"
        self._tls = TlsFiles(self._cluster)
        self._habits: set[str] = set()
        self._rng = Random(seed)
        self._directories = 0
        self._now = Look({})

    async def start(self) -> None:
        log_in_as(OBSERVER)
        words = ("up", "--detach", "--fork", "--dir", "DIR", *first_options(self._rng))
        await self._must([Action("grapevine", words)])
        self._tls.speak()
        self._now = await self._until(lambda now: now.troubles, "after up")
        await self._fill()

    async def finish(self) -> None:
        """Whatever has happened, the cluster must be the same after `down` and `up`. Raises Failure."""
        await self.take("down_and_up:-1")

    async def take(self, event: str) -> None:
        """Takes one step, such as `scale:3`. The number seeds its choices. Raises Failure."""
        name, _, number = event.partition(":")
        if name in HABITS:
            self._habits.add(name)
            return
        self._rng = rng = Random(f"{self._seed} {number}")
        before = await self._until(self._now.differences, "a while after the last step")
        if (step := DRAWS[name](rng, before)) is None:
            return
        numbers = await self._shard_numbers() if name == "scale" else {}
        with ExitStack() as stack:
            for port in step.taken:
                with suppress(OSError):
                    stack.enter_context(socket.create_server(("127.0.0.1", port)))
            await self._dry_run(step.actions[0], before)
            status, output = await self._begin(step)
        if status:
            if not step.may_refuse and not step.together:
                raise Failure(f"refused with status {status}: {output[-500:]}")
            self._now = await self._until(before.differences, f"after the refusal ({output[-300:]})")
            return
        self._now = await self._check_success(step, before, output)
        if numbers and (
            moved := {
                (numbers[each], new)
                for each, new in (await self._shard_numbers()).items()
                if numbers.get(each, new) != new
            }
        ):
            raise Failure(f"shards have changed their numbers: {moved}")
        is_harmed = before.facts["writable"] and not self._now.facts["writable"]
        if step.opposite and (step.is_passing or is_harmed or rng.random() < 0.5):
            if is_harmed and rng.random() < 0.5:
                await self._down_and_up_in_harm()
            await self._must(step.opposite)
            spared = ["keys", *["members"] * ("members" in step.touches)]
            self._now = await self._until(lambda now: before.differences(now, spared), "after the opposite")
        await self._fill()

    async def _down_and_up_in_harm(self) -> None:
        """People try this first. A cluster that then stays down cannot be corrected."""
        await self._must(DOWN_AND_UP)
        await self._until(lambda now: self._now.differences(now, MEMORY_FACTS), "after down and up")

    async def _dry_run(self, action: Action, before: Look) -> None:
        is_changing = not CHANGING.isdisjoint((" ".join(action.words[:1]), " ".join(action.words[:2])))
        if "dry-run" in self._habits and action.kind == "grapevine" and is_changing:
            status, output = await self._perform(action._replace(words=(*action.words, "--dry-run")))
            if "unrecognized" in output:
                raise Failure(f"no --dry-run (status {status}): {output}")
            await self._until(before.differences, "after --dry-run")

    async def _begin(self, step: Step) -> tuple[int, str]:
        """Performs the actions. After Ctrl-C it runs the command again, which must finish the work."""
        if step.together:
            statuses = []

            async def perform(action: Action) -> None:
                statuses.append((await self._perform(action))[0])

            async with trio.open_nursery() as nursery:
                for action in step.actions:
                    nursery.start_soon(perform, action)
            return min(statuses), "all were refused"
        first, *later = step.actions
        is_long = first.words[:1] in (("scale",), ("restart",), ("rebalance",)) and not step.taken
        after_s = self._rng.uniform(0.3, 3) if "ctrl-c" in self._habits and is_long else None
        status, output = await self._perform(first, after_s)
        # Python ends with status 1 if Ctrl-C comes while it starts.
        if after_s is not None and (status in (INTERRUPTED, -signal.SIGINT) or "KeyboardInterrupt" in output):
            status, more = await self._perform(first)
            output += more
        return (status, output) if status or not later else (0, await self._must(later))

    async def _check_success(self, step: Step, before: Look, output: str) -> Look:
        password = self._password()

        def problems(now: Look) -> list[str]:
            is_kept = step.holds(Result(before, now, output))
            return [*before.differences(now, step.touches), *["what it promises is not so"] * (not is_kept)]

        await self._until(problems, f"after status 0 ({output[-300:]})")
        if "keys" in step.touches:
            await trio.sleep(1)  # eviction takes a moment
        now = await self._until(problems, "a second after status 0")
        command = step.actions[0].words[:1] if step.actions[0].kind == "grapevine" else ()
        was, keys = before.facts["keys"], now.facts["keys"]
        assert isinstance(was, int)
        assert isinstance(keys, int)
        is_harmed = keys < 0.7 * was or (before.facts["writable"] and not now.facts["writable"])
        is_expected = not command or (command == ("down",) and not before.saves_data)
        if is_harmed and not is_expected and not has_warned(output):
            raise Failure(f"no warning, but {before.differences(now)[:3]}: {output[-300:]}")
        if f"cat {self._cluster}/password" in output and not await admits(at(min(now.members)), password):
            raise Failure("up names a password that does not work")
        return now

    async def _shard_numbers(self) -> dict[str, int]:
        _, output = await self._perform(Action("grapevine", ("status", "--json", "CLUSTER")), is_quiet=True)
        members = json.loads(output)["members"]
        return {each["id"]: each["shard"] for each in members if each["slots"]}

    async def _until(self, problems_of: Callable[[Look], list[str]], when: str) -> Look:
        """The first look without problems. Raises Failure if there is none within SETTLE_S."""
        began_s = trio.current_time()
        while True:
            try:
                problems = problems_of(now := await look())
            except (Failed, NoAnswer) as error:
                problems = [str(error)]
            if not problems:
                return now
            if (waited_s := trio.current_time() - began_s) > SETTLE_S:
                raise Failure(f"{when}: {'; '.join(problems[:4])}")
            await trio.sleep(0.3 + waited_s / 4)

    async def _fill(self) -> None:
        """Writes the keys again, as far as they have room."""
        if self._now.facts["keys"] == KEY_COUNT:
            return
        keys = [b"key:%d" % number for number in range(KEY_COUNT)]
        for port in self._now.ports("primary"):
            owned = self._now.members[port].owned
            own = [key for key in keys if any(first <= slot_of(key) <= last for first, last in owned)]
            async with connect(at(port)) as node:
                await node.pipeline([encode_command("SET", key, VALUE) for key in own])
        before = self._now
        self._now = await self._until(lambda now: before.differences(now, MEMORY_FACTS), "after writing")

    async def _must(self, actions: Sequence[Action]) -> str:
        output = ""
        for action in actions:
            status, output = await self._perform(action)
            if status:
                raise Failure(f"{' '.join(action.words)} fails with status {status}: {output[-500:]}")
        return output

    async def _perform(
        self, action: Action, interrupt_s: float | None = None, *, is_quiet: bool = False
    ) -> tuple[int, str]:
        """Returns the exit status, or 1 for an error reply, and the output."""
        may_refuse = action.words[:1] == ("TRY",)
        words = list(action.words[may_refuse:])
        if action.kind == "grapevine":
            words = self._expanded(words)
        began_s, status, output = time.monotonic(), 0, ""
        try:
            if action.kind == "grapevine":
                status, output = await self._run(words, interrupt_s)
            elif action.kind == "kill":
                os.kill(self._now.members[action.port].pid, signal.SIGKILL)
            elif action.kind == "keep":
                await make_kept([at(port) for port in self._now.ports("primary")], words[0])
            elif action.kind == "certificate":
                await self._tls.replace_certificate(*words)
            elif action.kind == "gossip-keys":
                self._tls.write_gossip_keys(words)
            else:
                words = [self._with_members_password(word) for word in words]
                reply = await call(at(action.port), *words, timeout_ms=30_000)
                if isinstance(reply, ErrorReply):
                    status, output = 1, reply.text
        except (Failed, NoAnswer) as error:
            raise Failure(f"{' '.join(words)}: {error}") from None
        if not is_quiet:
            line = " ".join([str(action.port or action.kind), *words]).replace(f"{self._directory}/", "")
            sys.stdout.write(f"  {time.monotonic() - began_s:5.1f} s  {status:3}  {line:.150}\n")
            sys.stdout.flush()
        if "Traceback" in output and interrupt_s is None:
            raise Failure(output[-1500:])
        return 0 if may_refuse else status, output

    def _password(self) -> str:
        file = self._cluster / "password"
        return file.read_text().strip() if file.exists() else ""

    def _with_members_password(self, word: str) -> str:
        """No member tells it, so it comes from where the manual says."""
        if MEMBERS_PASSWORD not in word:
            return word
        return word.replace(MEMBERS_PASSWORD, existing_record(self._cluster).settings.get("masterauth"))

    def _expanded(self, words: Sequence[str]) -> list[str]:
        self._directories += "NEW" in words
        backup = [str(self._directory / f"backup-{self._directories}")]
        port = str(self._rng.choice(self._now.ports("primary", "replica") or [0]))
        tls = self._tls.options()
        ways = [["--port", port, "--user", OBSERVER.user, *tls]]
        if "other-ways" in self._habits:
            login = ["--user", OBSERVER.user, "-a", OBSERVER.password, "--no-auth-warning"]
            ways += [["--dir", str(self._cluster)], ["--host", "127.0.0.1", "-p", port, *login, *tls]]
        meanings = {
            "CLUSTER": self._rng.choice(ways),
            "DIR": [str(self._cluster)],
            "NEW": backup,
            "LAST": backup,
        }
        plain = [each for word in words if word != "CLUSTER" for each in meanings.get(word, [word])]
        if tls and any(each.startswith("redis://") for each in plain):
            plain = [*(each.replace("redis://", "rediss://") for each in plain), *tls]
        return plain + meanings["CLUSTER"] * ("CLUSTER" in words)

    async def _run(self, words: Sequence[str], interrupt_s: float | None) -> tuple[int, str]:
        environment = {name: value for name, value in os.environ.items() if name != PASSWORD_VARIABLE}
        if "--user" in words:
            environment[PASSWORD_VARIABLE] = OBSERVER.password
        status, output = await run_command(
            [*self._program, *words], within_s=COMMAND_S, interrupt_s=interrupt_s, env=environment
        )
        if status is None:
            raise Failure(f"{' '.join(words)} does not end: {output[-300:]}")
        return status, output
