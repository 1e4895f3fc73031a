"""LangGraph: a graph whose checkpoints collect the names, and which puts each into the store."""

import operator
from contextlib import ExitStack
from typing import Annotated, TypedDict

from common import ALL, URL, letters
from langgraph.checkpoint.redis import RedisSaver
from langgraph.graph import START, StateGraph
from langgraph.store.redis import RedisStore

THREAD = {"configurable": {"thread_id": "a-1"}}
INDEX = {"dims": 26, "embed": lambda texts: [letters(text) for text in texts], "fields": ["text"]}


class State(TypedDict):
    names: Annotated[list, operator.add]


def remember(state):
    store.put(("works",), state["names"][-1], {"text": state["names"][-1]})


connections = ExitStack()
saver = connections.enter_context(RedisSaver.from_conn_string(URL))
store = connections.enter_context(RedisStore.from_conn_string(URL, index=INDEX))
saver.setup()
store.setup()
graph = StateGraph(State).add_node(remember).add_edge(START, "remember").compile(checkpointer=saver)


def add(name):
    graph.invoke({"names": [name]}, THREAD)


def find():
    [last] = saver.list(THREAD, limit=1)
    saved = set(last.checkpoint["channel_values"]["names"])
    return [item.key for item in store.search(("works",), query="work", limit=ALL) if item.key in saved]
