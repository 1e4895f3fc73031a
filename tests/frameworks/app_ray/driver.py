"""With a name, runs a task and stores its result in Ray's control store. Without one, lists the results."""

import sys

import ray
from ray.experimental import internal_kv

ray.init(address="127.0.0.1:6500", log_to_driver=False)
if sys.argv[1:]:
    result = ray.get(ray.remote(lambda name: name.encode()).remote(sys.argv[1]))
    internal_kv._internal_kv_put(result, b"done", namespace="results")
else:
    print(*(key.decode() for key in internal_kv._internal_kv_list(b"", namespace="results")))
