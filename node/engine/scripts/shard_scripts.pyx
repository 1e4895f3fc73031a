"""Gives all copies of a shard the same scripts, so that a failover or a restart behind a proxy loses none.

Only a node in cluster mode does this. The stream and the AOF carry each change in a form that Redis and older members ignore:

    REPLCONF capa scripts-1 capa <kind><text>

The kind is KEPT for SCRIPT LOAD, EVALED for the first EVAL of a text through a proxy, and FLUSHED. A snapshot has the same entries in
one auxiliary field, each behind its length and a colon.

Routers keep copies of the texts (router/proxy/scripts.py), which must not outlive a flush. So each flush raises the node's *flush
mark*. The node tells it to the routers, and ignores a text from one that knows an older mark.
"""

from node.engine.requests.engine cimport Engine
from node.engine.scripts.cache cimport ScriptCache
from node.engine.scripts.scripts cimport scripts_of, scripts_opened

import logging

from node.engine.requests.reply import CommandError
from node.engine.requests.routers import send_flush_notices

log = logging.getLogger("grapevine.cluster")

SCRIPTS_FIELD = b"scripts-1"
KEPT, EVALED, FLUSHED = b"k", b"e", b"f"

cdef enum:
    FIELD_BYTES_MAX = 16 * 1024 * 1024  # a snapshot writes the field in one step


cdef bint _is_member(Engine engine) except -1:
    return engine.cluster and getattr(engine.context, "replication", None) is not None


def replicate(Engine engine not None, bytes kind not None, bytes text=b""):
    """Passes a change on to the replicas and the AOF, if this node leads."""
    if _is_member(engine):
        engine.context.replication.feeder.append([b"REPLCONF", b"capa", SCRIPTS_FIELD, b"capa", kind + text])


def keep(Engine engine not None, bytes text not None):
    """Caches a script until SCRIPT FLUSH, in the whole shard. Returns its digest, or raises CommandError if it cannot be compiled."""
    cdef ScriptCache cache = scripts_opened(engine).cache
    cdef Py_ssize_t kept_count = len(cache.by_name) - len(cache.evaled)
    digest = cache.add(text, True).name
    if len(cache.by_name) - len(cache.evaled) > kept_count:  # some libraries load a script before each call
        replicate(engine, KEPT, text)
    return digest


def adopt(Engine engine not None, bytes kind not None, bytes text not None, bint is_offer=False):
    """Applies a change that comes from another member or from a file. A script that finds no room is left out.

    Args:
        is_offer: it comes from a router, so the replicas lack it too.
    """
    if kind == FLUSHED:
        return flush(engine)
    try:
        if kind == KEPT and is_offer:
            keep(engine, text)
        else:
            scripts_opened(engine).cache.add(text, kind == KEPT)
    except CommandError as error:
        log.warning("a script of %d bytes is left out: %s", len(text), error.text[:200].decode("utf-8", "replace"))


def flush(Engine engine not None):
    """Empties the cache, and makes the routers drop their copies."""
    cdef ScriptCache cache = scripts_of(engine).cache
    cache.flush()
    if _is_member(engine) and not engine.loading:  # a flush in the AOF is no news
        cache.flush_mark = max(cache.flush_mark + 1, engine.now_ms)  # the clock lets it rise across a restart too
        member = engine.context.cluster
        owners = {} if member is None else member.shard_role.serving.proxies.owners
        send_flush_notices(list(engine.context.pump.sessions.values()), owners, cache.flush_mark)


def kind_of(Engine engine not None, bytes digest not None):
    """KEPT or EVALED, for a cached script with this digest in lower case."""
    return EVALED if digest in scripts_of(engine).cache.evaled else KEPT


def texts_of(Engine engine not None, bytes kind not None):
    """The cached scripts of this kind, the oldest first."""
    return [script.body for digest, script in scripts_of(engine).cache.by_name.items() if kind_of(engine, digest) == kind]


def script_facts(Engine engine not None):
    """The auxiliary field for a snapshot that a copy of this shard will load."""
    cdef Py_ssize_t room_bytes = FIELD_BYTES_MAX
    if not _is_member(engine):
        return {}
    entries = []
    for kind in (KEPT, EVALED):
        for text in texts_of(engine, kind):
            if len(text) <= room_bytes:
                entries.append(b"%d:%b%b" % (1 + len(text), kind, text))
                room_bytes -= len(entries[len(entries) - 1])
    return {SCRIPTS_FIELD: b"".join(entries)}


def load_field(Engine engine not None, bytes field not None):
    """Replaces the cache by a snapshot's scripts. Returns False if the rest of the field is damaged."""
    cdef Py_ssize_t at = 0, colon
    scripts_of(engine).cache.flush()
    while at < len(field):
        colon = field.find(b":", at, at + 10)
        if colon < 0 or not field[at:colon].isdigit():
            return False
        at = colon + 1 + int(field[at:colon])
        kind = field[colon + 1:colon + 2]
        if at > len(field) or kind not in (KEPT, EVALED):
            return False
        adopt(engine, kind, field[colon + 2:at])
    return True
