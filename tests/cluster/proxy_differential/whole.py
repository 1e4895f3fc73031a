"""Whole databases beside a stand-alone node: every row of the command table, wherever a client can send it.

Replies, data, and what the audience hears must agree. The only other outcome is an entry of refusals.py.
The node does not get a refused request, so the same comparison shows that it has changed nothing.
"""

from __future__ import annotations

from itertools import zip_longest
from random import Random

from bench.harness.samples import rows
from node.command_table import CommandSpec
from tests.cluster.proxy_differential import table
from tests.cluster.proxy_differential.audience import Audience
from tests.cluster.proxy_differential.dialects import DATABASES
from tests.cluster.proxy_differential.refusals import AFTER_WATCH, ALONE, IN_MULTI, IN_SCRIPT, Refusals
from tests.cluster.proxy_differential.setting import Setting
from tests.support.oracle import Wire, decoded
from tests.support.protocol import split_replies
from tests.support.waiting import wait_until

ROWS = [spec for spec in rows() if spec.group != "search"]  # search.py has those
# Requests that the syntax in a row leads to rarely or never. A tab is a blank within a word.
# A word that begins with `=` stands for the node's reply to it.
REQUESTS = {
    "acl|deluser": "ACL DELUSER nobody",
    "acl|setuser": "ACL SETUSER limited on",
    "acl|dryrun": "ACL DRYRUN limited GET {a}string|ACL DRYRUN limited GET {b}string",
    "bf.reserve": "BF.RESERVE {a}fresh 0.1 10",
    "command|getkeys": "COMMAND GETKEYS MSET a 1 b 2",
    "command|getkeysandflags": "COMMAND GETKEYSANDFLAGS LMOVE a b LEFT LEFT",
    "config|set": "CONFIG SET timeout 0|CONFIG SET protected-mode yes|CONFIG SET requirepass ",
    "copy": "COPY {a}hash {b}fresh|COPY {a}list {a}list DB 1|COPY {a}list {a}list DB 99",
    "debug": "DEBUG DIGEST|DEBUG PROTOCOL array",
    "eval": "EVAL #!lua\tflags=no-cluster\nreturn(1) 0",
    "function|load": "FUNCTION LOAD #!lua\tname=more\nredis.register_function('g',function()end)",
    "function|restore": "FUNCTION RESTORE =FUNCTION\tDUMP REPLACE",
    "json.strappend": 'JSON.STRAPPEND {a}json $.b "y"',
    "move": "MOVE {a}hash 15|MOVE {a}hash 99",
    "pfdebug": "PFDEBUG ENCODING {a}hll",
    "restore": "RESTORE {a}fresh 0 =DUMP\t{a}list REPLACE",
    "sort": "SORT {a}zset BY {a}* GET # GET {b}*->a ALPHA STORE fresh",
    "select": "SELECT 15",
    "spublish": "SPUBLISH b 1",
    "vadd": "VADD {a}vectors VALUES 1 2 b",
    "vrange": "VRANGE {a}vectors - +",
    "xcfgset": "XCFGSET {a}stream IDMP-MAXSIZE 10",
    "zlexcount": "ZLEXCOUNT {a}zset - +",
}
NEVER_SUCCEEDS = {
    "it is refused": "move swapdb client|prefix",
    "the forms use it": "exec discard",
    "it needs a long script or another setting": "*|kill latency|graph waitaof object|freq",
    "it takes what only a node's own stream has": "bf.load* vload",
}
# How a key is made, what ends it, and what restores the settings.
LOSSES = (
    ("SET lost 1 PX 1", "PING", "PING"),
    ("HSETEX lost PX 1 FIELDS 1 a 1", "PING", "PING"),
    (
        "SET lost 1",
        "CONFIG SET maxmemory-policy allkeys-random maxmemory 1",
        "CONFIG SET maxmemory-policy noeviction maxmemory 0",
    ),
)
SLOW = "CONFIG SET slowlog-log-slower-than"
ATTEMPTS = 40
CALLS = f"FCALL f 0|FCALL g 0|EVALSHA {table.SHORT_DIGEST} 0"
LIMITED = "on >secret resetkeys ~{a}* &a +@all"  # the rules of the user `limited`
ROWS_PER_FILL = 16
BEFORE, AFTER = [b"APPEND", b"{a}log", b"x"], [b"GET", b"{a}log"]  # around a row in a transaction


def _in_each_database(text: str, numbers: tuple[int, ...] = DATABASES) -> list[list[bytes]]:
    return [words for number in numbers for words in table.lines(f"SELECT {number}|{text}")]


class WholeSequence(table.Sequence):
    """One seed's share of the rows.

    Args:
        wires, limited, audiences: the proxy's and the node's. `limited` are logged in as that user.
    """

    has_index = False

    def __init__(
        self,
        setting: Setting,
        refusals: Refusals,
        wires: tuple[Wire, Wire],
        limited: tuple[Wire, Wire],
        audiences: tuple[Audience, Audience],
    ) -> None:
        ours, node = wires
        super().__init__(setting, ours, ours, None, node, {})
        self._theirs = node
        self._refusals, self._wires, self._limited, self._audiences = refusals, wires, limited, audiences

    def play(self) -> None:
        specs = ROWS[self._setting.seed % table.PARTS :: table.PARTS]
        self._chance.shuffle(specs)
        for number in DATABASES:  # they may be large
            self._flush(number)

        for first in range(0, len(specs), ROWS_PER_FILL):
            self._fill()
            for spec in specs[first : first + ROWS_PER_FILL]:
                self._play_row(spec)
            self._compare_data()
            self._flush(self._chance.choice(DATABASES))
            self._compare_audiences(ignored=b"expired")  # each server removes expired keys at its own pace

        self._lose_keys()
        self._compare_audiences()

    def _lose_keys(self) -> None:
        """Each database gets one key, which no command removes."""
        self._both(table.lines("FLUSHALL"))
        making, cause, undoing = LOSSES[self._setting.seed % len(LOSSES)]
        self._both(_in_each_database(making) + table.lines(cause))
        sizes = _in_each_database("DBSIZE")
        wait_until(lambda: all(b":1\r\n" not in side.pipeline(sizes) for side in self._wires), cause)
        self._both(table.lines(undoing))

    def _fill(self) -> None:
        """The other databases get some of the same names, of one slot so that their events have an order."""
        super()._fill()
        others = tuple(each for each in DATABASES if each != self._setting.database)
        self._both(_in_each_database("SET {a}string other|SET {a}new other", others))
        self._both(table.lines(f"SELECT {self._setting.database}"))

    def _undo_state(self, spec: CommandSpec) -> None:
        """Each database's shard must have the same scripts and functions as the node."""
        if spec.group == "scripting" and spec.fan_out == "all_succeeded":
            calls = _in_each_database(CALLS, self._setting.arena.tested_databases())
            pairs = zip(*(side.pipeline(calls) for side in self._wires), strict=True)
            self._expect_equal([spec.name.encode()], "calls afterwards", list(pairs))
            self._both(table.lines(f"SELECT {self._setting.database}"))
            self._fill()
        super()._undo_state(spec)

    def _flush(self, number: int) -> None:
        way = self._chance.choice(("", "ASYNC", "SYNC"))
        self._both(table.lines(f"SELECT {number}|FLUSHDB {way}|SELECT {self._setting.database}"))

    def _play_row(self, spec: CommandSpec) -> None:
        """A row of table.LEFT_OUT is only sent where it cannot run, unless it has REQUESTS."""
        if spec.name == "dbsize":  # it counts the expired keys too
            self._compare_data()
            self._fill()
        if spec.report == "newest_calls":  # it needs an entry with a key
            self._both(table.lines(f"{SLOW} 0|GET {{a}}string|{SLOW} -1"))

        forms = [self._queued_only, self._in_script] if "noscript" in spec.flags else [self._queued_only]
        if spec in table.ROWS or spec.name in REQUESTS:
            forms = [self._alone, self._in_transaction, self._in_script, self._in_function]
            forms += [self._after_watch, self._as_limited_user]
            self._chance.shuffle(forms)

        for form in forms:
            for words in self._requests(spec):
                form(spec, words)
                self._undo_state(spec)

        if spec in table.ROWS and not table.is_among(spec.name, " ".join(NEVER_SUCCEEDS.values())):
            self._make_succeed(spec)

    def _make_succeed(self, spec: CommandSpec) -> None:
        """Equal errors prove little. All seeds make the same further attempts, so none is unlucky."""
        drawn, self._chance = self._chance, Random(0)
        for _ in range(ATTEMPTS):
            if self.counts[f"ran {spec.name}"]:
                break
            self._fill()
            for words in self._requests(spec):
                self._alone(spec, words)
                self._undo_state(spec)
        self._chance = drawn
        assert self.counts[f"ran {spec.name}"], f"{spec.name} always fails: add it to REQUESTS"

    def _requests(self, spec: CommandSpec) -> list[list[bytes]]:
        lines = REQUESTS[spec.name].encode().split(b"|") if spec.name in REQUESTS else []
        given = [list(map(self._word, line.split(b" "))) for line in lines]
        return given if given and spec not in table.ROWS else [self._request(spec), *given]

    def _word(self, text: bytes) -> bytes:
        if text.startswith(b"="):
            replies = [side.call(*text[1:].split()) for side in self._wires]
            return decoded(replies[-1]) or b""
        return text.replace(b"\t", b" ")

    def _compare(
        self, spec: CommandSpec, words: list[bytes], place: str, commands: list[list[bytes]], wires=None
    ) -> list[tuple[bytes, bytes]]:
        """Sends the commands to both sides. Returns the pairs of replies; none after a refusal."""
        ours, node = wires or self._wires
        own = ours.pipeline(commands)
        if self._refusals.explain(spec.name, words, place, own):
            # As after any error, the other commands have run, unless EXEC was refused.
            if not own[-1].startswith(b"-"):
                node.pipeline([each for each in commands if each is not words])
            return []
        return list(zip(own, node.pipeline(commands), strict=True))

    def _alone(self, spec: CommandSpec, words: list[bytes]) -> None:
        for own, its in self._compare(spec, words, ALONE, [words]):
            self._judge(spec, words, ALONE, own, its)

    def _as_limited_user(self, spec: CommandSpec, words: list[bytes]) -> None:
        selection = [b"SELECT", b"%d" % self._setting.database]
        commands = [[b"UNWATCH"], selection, words]
        for own, its in self._compare(spec, words, ALONE, commands, self._limited)[2:]:
            self._judge(spec, words, "as a limited user", own, its)

    def _in_script(self, spec: CommandSpec, words: list[bytes]) -> None:
        self._call(spec, words, [b"EVAL", table.SCRIPT])

    def _in_function(self, spec: CommandSpec, words: list[bytes]) -> None:
        self._call(spec, words, [b"FCALL", b"call"])

    def _call(self, spec: CommandSpec, words: list[bytes], opening: list[bytes]) -> None:
        """Software for one server often declares no keys."""
        keys = table.keys_of(spec, words) if self._chance.random() < 0.5 else []
        for own, its in self._compare(spec, words, IN_SCRIPT, [[*opening, b"%d" % len(keys), *keys, *words]]):
            self._judge(spec, words, opening[0].decode(), own, its)

    def _in_transaction(self, spec: CommandSpec, words: list[bytes]) -> None:
        queued = self._chance.choice(([words], [BEFORE, words, AFTER], [BEFORE, words, BEFORE]))
        pairs = self._compare(spec, words, IN_MULTI, [[b"MULTI"], *queued, [b"EXEC"]])
        if pairs and all(each.startswith(b"*%d\r\n" % len(queued)) for each in pairs[-1]):
            own, its = (split_replies(each.partition(b"\r\n")[2]) for each in pairs[-1])
            at = queued.index(words)
            self._judge(spec, words, IN_MULTI, own.pop(at), its.pop(at))
            pairs[-1] = (own, its)
        self._expect_equal(words, IN_MULTI, pairs)

    def _queued_only(self, spec: CommandSpec, words: list[bytes]) -> None:
        if "not_queued" not in spec.internal_flags:
            pairs = self._compare(spec, words, IN_MULTI, [[b"MULTI"], words, [b"DISCARD"]])
            self._expect_equal(words, "queued", pairs)

    def _after_watch(self, spec: CommandSpec, words: list[bytes]) -> None:
        watch = [b"WATCH", b"{a}log", *table.keys_of(spec, words)]
        pairs = self._compare(spec, words, AFTER_WATCH, [watch, words, [b"MULTI"], AFTER, [b"EXEC"]])
        if pairs:
            self._judge(spec, words, AFTER_WATCH, *pairs.pop(1))
        self._expect_equal(words, AFTER_WATCH, pairs)

    def _expect_equal(self, words: list[bytes], form: str, pairs: list[tuple[object, object]]) -> None:
        if any(own != its for own, its in pairs):
            self._setting.differs(form, words, pairs)

    def _compare_audiences(self, ignored: bytes = b"") -> None:
        ours, theirs = (each.heard(ignored) for each in self._audiences)
        differs, recent = self._setting.differs, self._history[-100:]

        for subject in ours.messages.keys() | theirs.messages.keys():
            pairs = zip_longest(ours.messages.get(subject, []), theirs.messages.get(subject, []))
            if unequal := [(own, its) for own, its in pairs if own != its]:
                differs("messages", subject, unequal[:5], recent)
        if ours.invalidated != theirs.invalidated:
            differs("invalidated", ours.invalidated ^ theirs.invalidated, recent)
        # The proxy's monitor also sees the refused requests, and those that the router adds.
        if missing := theirs.monitored - ours.monitored:
            differs("monitored", missing, ours.monitored - theirs.monitored, recent)

        self.counts["messages"] += sum(map(len, theirs.messages.values()))
        self.counts["invalidations"] += len(theirs.invalidated)
        self.counts["monitored"] += theirs.monitored.total()
