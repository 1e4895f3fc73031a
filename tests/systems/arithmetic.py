"""Requests whose replies show how a processor rounds, and how it converts numbers that are out of range."""

import struct

EXTREMES = ("0/0", "1/0", "-1/0", "1e30", "-1e30", "2^63", "2^63+2^20", "2^64", "2^40+5", "-5", "0.5")
CONVERSIONS = (
    *("N", "bit.tobit(N)", "cmsgpack.pack(N == N and N)", "struct.pack('i8', N)", "struct.pack('I4', N)"),
    *("{struct.unpack('b', 'ab', N)}", "{cmsgpack.unpack_limit('ab', N)}"),
    "math.randomseed(N) or math.random(1e6)",
)


def places(chance):
    for member in range(200):
        yield "GEOADD", "places", chance.uniform(10, 12), chance.uniform(50, 52), member
        yield "GEOPOS", "places", member
        yield "GEODIST", "places", 0, member
    yield "GEOSEARCHSTORE", "near", "places", "FROMLONLAT", 11, 51, "BYRADIUS", 500, "km", "STOREDIST"
    yield "ZRANGE", "near", 0, -1, "WITHSCORES"


def scores(chance):
    yield "JSON.SET", "document", "$", '{"number": 1.5, "é": "ü"}'
    for member in range(200):
        yield "ZADD", "one", chance.random(), member
        yield "ZINCRBY", "other", chance.random(), member
        yield "JSON.NUMMULTBY", "document", "$.number", chance.uniform(0.5, 1.6)
    for command in ("ZUNION", "ZINTER"):
        yield command, 2, "one", "other", "WEIGHTS", 0.3, 0.7, "WITHSCORES"


def hashed_bytes(chance):
    yield "CONFIG", "SET", "bf.bloom-use-random-seed", "no"
    for length in range(200):
        yield "PFADD", "visitors", *(chance.randbytes(5) for _ in range(30))
        yield "PFCOUNT", "visitors"
        yield "BF.ADD", "filter", chance.randbytes(9)
        yield "SET", "bytes", chance.randbytes(length * 9) * 2
        yield from ((command, "bytes") for command in ("BITCOUNT", "DIGEST", "DUMP"))
    yield "DUMP", "filter"


def _vector(chance, dimensions):
    return struct.pack(f"{dimensions}f", *(chance.uniform(-1, 1) for _ in range(dimensions)))


def vector_sets(chance):
    for dimensions in (3, 13, 77):
        for quantization in ("NOQUANT", "Q8", "BIN"):
            key = f"{quantization}:{dimensions}"
            for element in range(30):
                yield "VADD", key, "FP32", _vector(chance, dimensions), element, quantization
                yield "VEMB", key, element
                yield "VSIM", key, "ELE", element, "WITHSCORES", "TRUTH"


def searches(chance):
    for metric in ("L2", "IP", "COSINE"):
        field = f"vector VECTOR FLAT 6 TYPE FLOAT32 DIM 45 DISTANCE_METRIC {metric}"
        yield f"FT.CREATE {metric} PREFIX 1 {metric}: SCHEMA text TEXT {field}".split()
        for number in range(30):
            text = " ".join(chance.choices(("running", "café", "apples", "Über"), k=1 + number % 7))
            yield "HSET", f"{metric}:{number}", "text", text, "vector", _vector(chance, 45)

        query = ("*=>[KNN 10 @vector $to]", "PARAMS", 2, "to", _vector(chance, 45), "DIALECT", 2)
        yield "FT.SEARCH", metric, *query
        yield "FT.SEARCH", metric, "run | über", "WITHSCORES"


def conversions(_chance):
    for number in EXTREMES:
        for expression in CONVERSIONS:
            yield "EVAL", f"local N = {number} return {{pcall(function() return {expression} end)}}", 0


def as_in_redis(chance):
    """Redis leaves these to C's long double and to Lua's own library, so its replies differ too."""
    for _ in range(50):
        yield "INCRBYFLOAT", "sum", round(chance.uniform(0, 99), 2)
        yield "HINCRBYFLOAT", "sums", "sum", round(chance.uniform(0, 99), 2)
    for number in EXTREMES:
        for expression in ("tostring(N)", "string.format('%d %x', N, N)", "string.sub('abc', 1, N)"):
            yield "EVAL", f"local N = {number} return {expression}", 0


PORTABLE = (places, scores, hashed_bytes, vector_sets, searches, conversions)
