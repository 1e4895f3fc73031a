"""redisvl: an index on hashes, searched by a vector."""

from common import ALL, URL, letters
from redisvl.index import SearchIndex
from redisvl.query import VectorQuery
from redisvl.redis.utils import array_to_buffer

fields = [{"name": "v", "type": "vector", "attrs": {"dims": 26, "algorithm": "hnsw"}}]
index = SearchIndex.from_dict({"index": {"name": "works"}, "fields": fields}, redis_url=URL)
index.create()


def add(name):
    index.load([{"name": name, "v": array_to_buffer(letters(name), "float32")}], id_field="name")


def find():
    found = index.query(VectorQuery(letters("work"), "v", num_results=ALL))
    return [each["id"].removeprefix("rvl:") for each in found]
