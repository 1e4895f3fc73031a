"""LangGraph: checkpoints of a graph, and the store with a search by meaning."""

import operator
import os
from typing import Annotated, TypedDict

from common import connect, letters
from langgraph.checkpoint.redis import RedisSaver
from langgraph.graph import START, StateGraph
from langgraph.store.redis import RedisStore


class State(TypedDict):
    steps: Annotated[list, operator.add]


with connect(protocol=2) as client:
    saver = RedisSaver(redis_client=client)
    # The proxy looks like one server, but a spread database refuses transactions that span slots.
    cluster_mode = True if os.environ["REDIS_SPREAD"] == "yes" else None
    saver.cluster_mode = cluster_mode
    saver.setup()
    builder = StateGraph(State).add_node("step", lambda _: {"steps": ["done"]}).add_edge(START, "step")
    graph, thread = builder.compile(checkpointer=saver), {"configurable": {"thread_id": "a-1"}}
    graph.invoke({"steps": []}, thread)
    assert graph.invoke({"steps": []}, thread) == {"steps": ["done", "done"]}
    assert len(list(saver.list(thread))) == 6
    saver.delete_thread("a-1")
    assert saver.get_tuple(thread) is None

    index = {"dims": 26, "embed": lambda texts: [letters(text) for text in texts], "fields": ["text"]}
    store = RedisStore(client, index=index, cluster_mode=cluster_mode)
    store.setup()
    for user, text in (("ann", "banana"), ("ann", "kiwi"), ("bob", "bananas")):
        store.put(("users", user), text, {"text": text})
    assert [item.key for item in store.search(("users", "ann"), query="bananas")] == ["banana", "kiwi"]
