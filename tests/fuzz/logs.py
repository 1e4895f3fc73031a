"""The log on disk, which a killed process, a rotten disk or a stranger may have left."""

from __future__ import annotations

import random
import re
import zlib
from typing import Final

from node.engine.data.audit import audit
from node.engine.files.log_scan import LogScan, find_mark
from node.engine.files.marks import Framer
from node.persistence.manifest import BadLogManifest, LogManifest
from tests.fuzz.blocks import cut, fed
from tests.fuzz.grammar import encode
from tests.fuzz.mutation import mutate
from tests.fuzz.target import HASH_KEY, NOW_MS, Alone, Target, must, value_commands

_MARK: Final = re.compile(rb"#gv1 (.{40}).([0-9a-f]{16}).[0-9a-f]{16}\r.", re.DOTALL)


class Log(Target):
    """Logs with marks, damaged, mostly with right checksums: what the scan calls whole can be executed."""

    name = "log"
    words = (
        *(b"#gv1 ", b"#gv1-of s 3\r\n", b"#TS:1700000000\r\n", b"#\r\n", b"\r\n", b"\n", b"#" + b"x" * 70),
        *(encode([[b"MULTI"]]), encode([[b"EXEC"]]), encode([[b"SELECT", b"1"]]), encode([[b"DISCARD"]])),
        *(b"*1\r\n", b"$4\r\n", b"*0\r\n", b"*-1\r\n", b"$-1\r\n", b"*1048577\r\n", b"$536870913\r\n"),
        *(b"file a.1.base.rdb seq 1 type b\n", b"file a.1.incr.aof seq 1 type i\n", b"seq", b'"a\\x20b"'),
    )

    def __init__(self) -> None:
        self.renew()

    def renew(self) -> None:
        self._ours = Alone("databases=4", hash_key=HASH_KEY)
        self._runs = 0

    def generate(self, chance: random.Random) -> bytes:
        if chance.random() < 0.1:
            return b"".join(chance.choices(self.words[-5:-3], k=chance.randrange(4)))
        offset = chance.choice((0, 100, 2**40))
        framer = Framer(b"a" * 40)
        out = framer.add(chance.choice((b"", encode([[b"SELECT", b"2"]])))) + framer.mark(offset)
        for _ in range(chance.randrange(6)):
            commands = value_commands(chance, b"k%d" % chance.randrange(3))
            if chance.random() < 0.3:
                commands = [[b"MULTI"], *commands, [b"EXEC"]]
            data = encode(commands)
            out += framer.add(data)
            offset += len(data)
            if chance.random() < 0.2:
                out += framer.add(b"#TS:1700000000\r\n")
            if chance.random() < 0.5:
                out += framer.mark(offset)
        return out

    def mutate(self, chance: random.Random, data: bytes, other: bytes) -> bytes:
        out = mutate(chance, data, other, self.words)
        return _marked_again(out) if chance.random() < 0.7 else out

    def run(self, data: bytes) -> None:
        self._runs += 1
        seed = zlib.crc32(data)
        whole, parts = LogScan(), LogScan()
        with fed(data) as block:
            whole.feed(block)
            must(find_mark(block) == bool(_MARK.search(data)), "a mark that is none, or one not seen")
        for piece in cut(data, seed):
            with fed(piece) as block:
                if not parts.feed(block):
                    break
        must(_facts(whole) == _facts(parts), f"in pieces {_facts(parts)}, whole {_facts(whole)}")
        must(0 <= whole.marked_bytes <= whole.whole_bytes <= len(data), _facts(whole))
        must(whole.stream_position is None or len(whole.stream_position[0]) == 40, whole.stream_position)
        self._execute(data[whole.body_at : whole.whole_bytes], whole, seed)
        _read_manifest(data)

    def _execute(self, body: bytes, scan: LogScan, seed: int) -> None:
        ours = self._ours
        ours.engine.set_clock_ms(NOW_MS + self._runs, self._runs)
        ours.engine.set_limits(bulk_len_max=1 << 20)
        ours.engine.keyspace.replica_mode = True
        session = ours.connect()
        session.start_applying(scan.begins_at, from_file=True)
        for piece in cut(body, seed >> 3):
            with fed(piece) as block:
                must(session.feed(block) == b"", "a file was answered")
        must(not ours.errors, ours.errors)
        if self._runs % 16 == 0:
            wrong = audit(ours.engine.keyspace)
            must(not wrong, wrong)
            ours.engine.keyspace.clear(-1)


def _facts(scan: LogScan) -> tuple[object, ...]:
    return (
        *(scan.whole_bytes, scan.marked_bytes, scan.mark_count, scan.command_count, scan.body_at),
        *(
            scan.begins_at,
            scan.database,
            scan.trouble,
            scan.stream_position,
            scan.marked_position,
            scan.data_of,
        ),
    )


def _marked_again(data: bytes) -> bytes:
    """The same with checksums that are right."""
    framer: Framer | None = None
    out, at = b"", 0
    for found in _MARK.finditer(data):
        if framer is None:
            framer = Framer(found[1])
        out += framer.add(data[at : found.start()])
        framer.rename(found[1])
        out += framer.mark(int(found[2], 16))
        at = found.end()
    return out + data[at:]


def _read_manifest(data: bytes) -> None:
    try:
        manifest = LogManifest.parse(data.decode("latin-1"))
    except BadLogManifest as refused:
        must("line" in str(refused) or "no base and no increment" in str(refused), refused)
    else:
        must(LogManifest.parse(manifest.text()) == manifest, "a manifest changed on its way")
