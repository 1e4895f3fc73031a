"""LlamaIndex: its vector store with the default schema, which has 1,536 dimensions."""

from llama_index.core import MockEmbedding, VectorStoreIndex
from llama_index.core.schema import TextNode
from llama_index.vector_stores.redis import RedisVectorStore

store = RedisVectorStore(redis_url="redis://localhost:6379")
index = VectorStoreIndex.from_vector_store(store, MockEmbedding(1536))


def add(name):
    index.insert_nodes([TextNode(text=name)])


def find():
    return [each.text for each in index.as_retriever(similarity_top_k=10_000).retrieve("work")]
