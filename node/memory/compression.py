"""Value compression of one node: its parameters, its section of INFO, and its trial on request."""

from __future__ import annotations

from collections.abc import Generator, Iterator
from typing import TYPE_CHECKING, Final

from node.config.compression_parameters import (
    COMPRESSION_FACTOR_MAX,
    COMPRESSION_NAMES,
    compresses,
    maxmemory_for,
)
from node.config.tiering_parameters import check_tiering
from node.engine.compression.compressor import set_compression
from node.engine.compression.trial import Trial
from node.engine.compression.zstd import load_zstd
from node.engine.reports.kept import keep_while_none
from node.engine.requests.info_lines import human
from node.engine.requests.reply import CommandError, Reply

if TYPE_CHECKING:
    from node.config.config import Config
    from node.engine.data.keyspace import Keyspace
    from node.engine.requests.engine import Engine

SLACK_PARTS: Final = 100  # of the limit. A full node stands a little above it, with or without compression
DATA_SHARE: Final = 0.7  # what the data gets, at least, of a rise of memory-limit
SHRINKING_MARGIN: Final = 0.9  # the keys that eviction leaves may compress better than the others


def watch_compression(config: Config, engine: Engine) -> None:
    """Applies the parameters of compression, now and at each change. Call it after the evictor is set.

    Raises:
        StartError: compression is on, and cannot work.
    """

    def check() -> None:
        if not compresses(config):
            _check_fit(config, engine)
            return
        check_tiering(config)
        try:
            load_zstd()
        except OSError as error:
            raise ValueError(str(error)) from None

    def apply() -> None:
        evictor, is_debug = engine.evictor, config.flag("debug-compression")
        set_compression(engine.keyspace, compresses(config), evictor.limit_bytes, evictor.evicts, is_debug)
        engine.set_debug_compression(is_debug)

    config.require(COMPRESSION_NAMES, check)
    config.watch(COMPRESSION_NAMES, apply)


def _check_fit(config: Config, engine: Engine) -> None:
    """Raises ValueError if compression is being turned off, and the plain data would exceed the limit."""
    keyspace, compressor = engine.keyspace, engine.keyspace.compressor
    if compressor is None or not compressor.is_on or not compressor.value_count:
        return
    limits = {"maxmemory": config.integer("maxmemory"), "memory-limit": engine.evictor.ceiling_bytes}
    limit_bytes, name = min(((size, name) for name, size in limits.items() if size), default=(0, ""))
    plain_bytes, key_count = compressor.plain_bytes, sum(map(keyspace.size, range(keyspace.database_count)))
    if not limit_bytes or not key_count or plain_bytes <= limit_bytes + limit_bytes // SLACK_PARTS:
        return
    excess_bytes = plain_bytes - limit_bytes
    needed = []
    if 0 < limits["maxmemory"] < plain_bytes:
        needed.append(f"maxmemory={maxmemory_for(plain_bytes)}")
    if 0 < limits["memory-limit"] < plain_bytes:
        more_bytes = int((plain_bytes - limits["memory-limit"]) / DATA_SHARE)
        needed.append(f"{maxmemory_for(more_bytes)} more of memory-limit")
    otherwise = "delete keys"
    if engine.evictor.evicts:
        factor = max(compressor.factor, plain_bytes / keyspace.memory()["used_bytes"])
        otherwise = (
            f"let keys be evicted with maxmemory={int(SHRINKING_MARGIN * limit_bytes / factor) >> 10 or 1}kb"
        )
    raise ValueError(
        f"without compression the data takes {human(plain_bytes)}, so {human(excess_bytes)} (about"
        f" {key_count * excess_bytes // plain_bytes} keys) would not fit into {name}. All keys need"
        f" {' and '.join(needed)}. Or first {otherwise} (docs/operate/compression.md)"
    )


def loaded_bytes(keyspace: Keyspace) -> int:
    """The memory that counts against the limit while data arrives from elsewhere.

    Compression keeps the keys at about the limit, however much more it could take, so the request's own bytes
    must not count. And the plain size has a limit too, for which volumes are sized.
    """
    memory = keyspace.memory()
    if keyspace.compressor is None:
        return memory["used_bytes"]
    used_bytes = memory["used_bytes"] - memory["loose_bytes"]
    return max(used_bytes, (used_bytes + memory["saved_bytes"]) // COMPRESSION_FACTOR_MAX)


def info_fields(engine: Engine) -> Iterator[tuple[str, object]]:
    """INFO compression. It is empty while compression is off and no compressed value is left."""
    if (compressor := engine.keyspace.compressor) is None:
        keep_while_none(engine.keyspace, "compressor")
        return

    figures, maxmemory_bytes = compressor.statistics(), engine.evictor.maxmemory_bytes
    plain_bytes, saved_bytes = compressor.plain_bytes, figures["saved_bytes"]
    expected_bytes = int(maxmemory_bytes * compressor.factor) if compressor.is_on else 0
    capacity_bytes = maxmemory_bytes and max(expected_bytes, maxmemory_bytes + saved_bytes)
    yield "compression_enabled", int(compressor.is_on)
    yield "compression_ratio", ratio_text(plain_bytes, saved_bytes)
    yield "compression_plain_bytes", plain_bytes
    yield "compression_capacity_bytes", capacity_bytes
    for name, value in figures.items():
        yield f"compression_{name}", value


def ratio_text(plain_bytes: int, saved_bytes: int) -> str:
    """`compression_ratio`: the plain size of all data, divided by its real size."""
    return f"{plain_bytes / (plain_bytes - saved_bytes) if plain_bytes > max(saved_bytes, 0) else 1:.2f}"


def trial_steps(engine: Engine, *, with_details: bool) -> Generator[None, None, Reply]:
    """The reply to MEMORY COMPRESSION. Raises CommandError without the library, and with tiering."""
    keyspace = engine.keyspace
    if keyspace.tier is not None:
        raise CommandError("ERR value-compression and tiering-dir exclude each other")
    try:
        trial = Trial(keyspace, engine.evictor.limit_bytes, engine.evictor.evicts, is_thorough=True)
    except OSError as error:
        raise CommandError(f"ERR {error}") from None
    while trial.step():
        yield
    memory = keyspace.memory()
    plain_bytes = memory["used_bytes"] + memory["saved_bytes"]
    compressed_bytes = round(plain_bytes / trial.factor())
    sizes = {"plain.bytes": plain_bytes, "compressed.bytes": compressed_bytes}
    if with_details:
        sizes |= {f"{name}.bytes": size_bytes for name, size_bytes in trial.obstacles().items()}
        for name, share in trial.namespace_shares().items():
            sizes[f"saved.bytes.{name}"] = round(share * (plain_bytes - compressed_bytes))
    return {name.encode(): size_bytes for name, size_bytes in sizes.items()}
