"""A semantic cache: a question that means the same as an earlier one gets the stored answer.

    pip install "redis>=6.2" onnxruntime "tokenizers>=1" huggingface_hub
    python examples/semantic_cache.py

The first run downloads the embedding model (90 MB). The program asks each question of semantic_questions.json
once and reports hits, wrong hits and time for several distances. A language model wrote and labelled these
questions. The slow model that answers a miss is simulated: its delay is added to the time, not waited for.
"""

from __future__ import annotations

import argparse
import hashlib
import json
import random
import secrets
import struct
import time
from collections.abc import Callable, Sequence
from dataclasses import dataclass
from pathlib import Path

from cache import Client, connect
from redis.commands.search.field import TagField, VectorField
from redis.commands.search.index_definition import IndexDefinition
from redis.commands.search.query import Query
from redis.exceptions import ResponseError
lazy import onnxruntime  # the cache itself needs none of these
lazy from huggingface_hub import hf_hub_download
lazy from tokenizers import Tokenizer

MODEL = "Xenova/all-MiniLM-L6-v2"  # sentence-transformers/all-MiniLM-L6-v2, exported to ONNX
QUESTIONS = Path(__file__).with_name("semantic_questions.json")
NEAREST = (
    Query("@scope:{$scope}=>[KNN 1 @embedding $vector AS distance]")
    .return_fields("answer", "distance")
    .dialect(2)
)

Embed = Callable[[str], Sequence[float]]


class SemanticCache:
    """Stores answers under the embeddings of their questions.

    Args:
        name: of the index, and the prefix of the keys. Use a new name when you change the embedding model.
        distance_max: the largest cosine distance (0 to 2) that is a hit. More gives more wrong answers.
        ttl_s: how long an answer is kept.
    """

    def __init__(
        self, client: Client, name: str, embed: Embed, *, distance_max: float = 0.1, ttl_s: int = 86_400
    ) -> None:
        self._client, self._name, self._embed = client, name, embed
        self._distance_max, self._ttl_s = distance_max, ttl_s
        self._index = client.ft(name)
        vector = {
            "TYPE": "FLOAT32",
            "DIM": len(embed("probe")),
            "DISTANCE_METRIC": "COSINE",
            "EF_RUNTIME": 64,
        }
        try:
            self._index.create_index(
                [TagField("scope"), VectorField("embedding", "HNSW", vector)],
                definition=IndexDefinition(prefix=[f"{name}:"]),
            )
        except ResponseError as error:
            if "already exists" not in str(error):
                raise

    def answer(self, question: str, ask: Callable[[str], str], scope: str = "") -> tuple[str, bool]:
        """Returns the answer and whether it came from the cache. A miss calls `ask`.

        Args:
            scope: answers are shared only within one scope, such as a customer or a version of the prompt.
        """
        numbers = self._embed(question)
        vector, tag = struct.pack(f"<{len(numbers)}f", *numbers), _digest(scope)
        found = self._index.search(NEAREST, {"scope": tag, "vector": vector}).docs
        if found and float(found[0].distance) <= self._distance_max:
            return found[0].answer, True
        answer = ask(question)
        key = f"{self._name}:{_digest(tag + question)}"
        with self._client.pipeline(transaction=True) as both:
            both.hset(
                key, mapping={"scope": tag, "question": question, "answer": answer, "embedding": vector}
            )
            both.expire(key, self._ttl_s)
            both.execute()
        return answer, False

    def drop(self) -> None:
        """Removes the index and all answers."""
        self._index.dropindex(delete_documents=True)


def _digest(text: str) -> str:
    return hashlib.sha256(text.encode()).hexdigest()[:32]


def load_model(name: str) -> Embed:
    """Loads a sentence-transformers model in ONNX form, by its name on Hugging Face or from a folder."""

    def path_of(file: str) -> str:
        return str(Path(name, file)) if Path(name).is_dir() else hf_hub_download(name, file)

    definition = Tokenizer.from_file(path_of("tokenizer.json"))  # it cuts a text after 128 tokens
    definition.padding = None
    tokenizer = definition.compile()
    options = onnxruntime.SessionOptions()
    options.intra_op_num_threads = 1
    model = onnxruntime.InferenceSession(path_of("onnx/model.onnx"), options)

    def embed(text: str) -> Sequence[float]:
        tokens = tokenizer.encode(text)
        inputs = {
            "input_ids": [tokens.ids],
            "attention_mask": [tokens.attention_mask],
            "token_type_ids": [tokens.type_ids],
        }
        return model.run(None, inputs)[0][0].mean(axis=0).tolist()  # the mean over the tokens

    return embed


@dataclass
class Outcome:
    """`hits` includes `wrong_hits`. `cache_s` is the time for embedding, searching and storing."""

    questions: int = 0
    hits: int = 0
    wrong_hits: int = 0
    cache_s: float = 0.0

    def saved(self, model_s: float) -> float:
        """The share of time saved if the model takes `model_s` per answer. A wrong hit saves nothing."""
        return ((self.hits - self.wrong_hits) * model_s - self.cache_s) / (self.questions * model_s)


def measure(cache: SemanticCache, groups: Sequence[Sequence[str]], rounds: int) -> Outcome:
    """Asks all questions once per round, shuffled and in an empty scope. A group shares one right answer."""
    answers = {question: f"answer {number}" for number, group in enumerate(groups) for question in group}
    outcome = Outcome()
    for seed in range(rounds):
        for question in random.Random(seed).sample(list(answers), len(answers)):
            began_s = time.perf_counter()
            answer, hit = cache.answer(question, answers.__getitem__, scope=f"round {seed}")
            outcome.cache_s += time.perf_counter() - began_s
            outcome.questions += 1
            outcome.hits += hit
            outcome.wrong_hits += answer != answers[question]
    return outcome


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__.splitlines()[0])
    parser.add_argument("--model", default=MODEL, help="a name on Hugging Face, or a folder")
    parser.add_argument("--questions", type=Path, default=QUESTIONS, help="your own labelled questions")
    parser.add_argument("--model-delay-s", type=float, default=1.0, help="the simulated time for one answer")
    parser.add_argument("--rounds", type=int, default=3)
    options = parser.parse_args()
    questions = json.loads(options.questions.read_text())
    groups, client, embed = questions["groups"], connect(socket_timeout=10), load_model(options.model)
    count = sum(map(len, groups))
    print(f"{count} questions with {len(groups)} meanings. {questions.get('origin', '')}")
    print(f"A perfect cache hits {1 - len(groups) / count:.0%}. Simulated delay: {options.model_delay_s} s.")
    print("distance  hit ratio  wrong hits  ms per question  time saved (simulated)")
    for distance in (0.05, 0.1, 0.2, 0.3, 0.4):
        cache = SemanticCache(client, f"semantic-{secrets.token_hex(4)}", embed, distance_max=distance)
        try:
            outcome = measure(cache, groups, options.rounds)
        finally:
            cache.drop()
        print(
            f"{distance:8} {outcome.hits / outcome.questions:10.0%}"
            f" {outcome.wrong_hits:4} of {outcome.hits:3} {1000 * outcome.cache_s / outcome.questions:16.1f}"
            f" {outcome.saved(options.model_delay_s):11.0%}"
        )


if __name__ == "__main__":
    main()
