"""The semantic cache, through redis-py's ft(), with letter counts in place of a model's embeddings."""

from __future__ import annotations

from string import ascii_lowercase

import pytest
from cache import Client
from semantic_cache import SemanticCache, measure

pytestmark = pytest.mark.slow


def letters(text: str) -> list[float]:
    return [text.lower().count(letter) for letter in ascii_lowercase]


@pytest.mark.extended
def test_a_similar_question_gets_the_stored_answer_only_in_its_scope(client: Client) -> None:
    first = SemanticCache(client, "answers", letters, ttl_s=60)
    assert first.answer("where is my order", str.upper) == ("WHERE IS MY ORDER", False)
    second = SemanticCache(client, "answers", letters)
    assert second.answer("So, my order is where?", str.upper) == ("WHERE IS MY ORDER", True)
    (key,) = client.scan_iter("answers:*")
    assert 0 < client.ttl(key) <= 60
    assert second.answer("cancel a plan", str.upper) == ("CANCEL A PLAN", False)
    assert second.answer("where is my order", str.title, scope="a, b") == ("Where Is My Order", False)
    client.delete(key)
    assert not second.answer("where is my order", str.upper)[1]
    second.drop()
    assert not list(client.scan_iter("answers:*"))


def test_a_wrong_hit_is_counted_and_saves_no_time(client: Client) -> None:
    cache = SemanticCache(client, "measured", letters)
    outcome = measure(cache, [["pay by card", "by card, pay"], ["listen"], ["silent"]], rounds=2)
    cache.drop()
    assert (outcome.questions, outcome.hits, outcome.wrong_hits) == (8, 4, 2)
    assert 0.24 < outcome.saved(model_s=1_000) < 0.25
