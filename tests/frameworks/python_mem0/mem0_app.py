"""mem0's `Memory` on its Redis store. Its telemetry is off, because the test has no network."""

import os

from langchain_core.embeddings import DeterministicFakeEmbedding
from langchain_core.language_models import FakeListChatModel

os.environ["MEM0_TELEMETRY"] = "False"

from mem0 import Memory

store = {"redis_url": "redis://localhost:6379", "embedding_model_dims": 8}


class Positive(DeterministicFakeEmbedding):
    """mem0 drops the results that point away from the query."""

    def embed_query(self, text):
        return [abs(each) for each in super().embed_query(text)]


memory = Memory.from_config(
    {
        "vector_store": {"provider": "redis", "config": store},
        "embedder": {"provider": "langchain", "config": {"model": Positive(size=8)}},
        "llm": {"provider": "langchain", "config": {"model": FakeListChatModel(responses=["{}"])}},
    }
)


def add(name):
    memory.add(name, user_id="ann", infer=False)


def find():
    found = memory.search("work", filters={"user_id": "ann"}, top_k=2000, threshold=0)
    return [each["memory"] for each in found["results"]]
