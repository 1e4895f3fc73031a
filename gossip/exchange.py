"""Splits a member's full state into frames for a state exchange, and reads such frames.

Periodically, two members send each other their whole member lists and decided registers over TCP. On a
reliable network gossip alone would do. The exchange repairs the effects of lost packets and partitions, and
updates new members. Each side's "half" is a series of Exchange messages, of which the final one is marked
`last`.
"""

from collections.abc import Mapping
from typing import Final

from gossip.messages import Exchange, MemberRecord, RegisterNews, encode_news
from gossip.votes import Value, freeze

RECORDS_PER_CHUNK: Final = 512
REGISTER_BYTES_PER_CHUNK: Final = 256 * 1024
CHUNKS_MAX: Final = 256
"""The limit for one half. 8,192 members need 16 chunks, and 4,096 registers about as many."""


def half(records: tuple[MemberRecord, ...], registers: tuple[RegisterNews, ...]) -> list[Exchange]:
    """Splits our half into one or more messages that each fit into a frame."""
    chunks = [
        Exchange(records[start : start + RECORDS_PER_CHUNK], (), False)
        for start in range(0, len(records), RECORDS_PER_CHUNK)
    ]

    batch: list[RegisterNews] = []
    room_bytes = REGISTER_BYTES_PER_CHUNK
    for news in registers:
        size_bytes = len(encode_news(news))
        if batch and size_bytes > room_bytes:
            chunks.append(Exchange((), tuple(batch), False))
            batch, room_bytes = [], REGISTER_BYTES_PER_CHUNK
        batch.append(news)
        room_bytes -= size_bytes

    chunks.append(Exchange((), tuple(batch), True))
    return chunks


def as_news(decided: Mapping[str, Value]) -> tuple[RegisterNews, ...]:
    """Converts decided values to their wire form."""
    return tuple(RegisterNews(name, value.version, value.data) for name, value in decided.items())


def as_value(news: RegisterNews) -> Value:
    """Converts a received value from its wire form.

    Raises:
        MessageError: the peer sent something other than plain data within a register's limits.
    """
    return Value(news.version, freeze(news.data))
