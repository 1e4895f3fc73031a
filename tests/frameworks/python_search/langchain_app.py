"""LangChain: the vector store on hashes, and the chat history on JSON."""

from common import ALL
from langchain_core.embeddings import DeterministicFakeEmbedding
from langchain_redis import RedisChatMessageHistory, RedisVectorStore

store = RedisVectorStore(DeterministicFakeEmbedding(size=8), index_name="works")
# In RESP3, the default of redis-py 8, it cannot read the FT.INFO of an index that exists.
history = RedisChatMessageHistory("session", protocol=2)


def add(name):
    store.add_texts([name])
    history.add_user_message(name)


def find():
    said = {message.content for message in history.messages}
    return [each.page_content for each in store.similarity_search("work", ALL) if each.page_content in said]
