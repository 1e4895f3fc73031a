"""EVAL and EVALSHA."""

from libc.stdint cimport int64_t

from node.engine.memory.span cimport span_to_int64
from node.engine.requests.registry cimport Registry
from node.engine.requests.routers cimport is_router
from node.engine.requests.session cimport Session
from node.engine.scripts.cache cimport DIGEST_CHARS, Script
from node.engine.scripts.scripts cimport Scripts, scripts_opened

from node.engine.requests.reply import CommandError
from node.engine.scripts.scripts import Compiling
from node.engine.scripts.shard_scripts import EVALED, replicate

cdef enum:
    QUICK_TEXT_BYTES = 8192  # a script of up to this size always compiles within one slice

cdef const char *NOT_A_COUNT = b"ERR value is not an integer or out of range"

cdef bint key_count_at(Session s, int index, int *count, const char *wrong) except -1:
    """Parses numkeys. On failure the error is written."""
    cdef int64_t value = 0
    if not span_to_int64(s.argv[index], &value):
        s.reply_error(wrong)
        return False
    if value > s.argc - index - 1:
        s.reply_error("ERR Number of keys can't be greater than number of args")
        return False
    if value < 0:
        s.reply_error("ERR Number of keys can't be negative")
        return False
    count[0] = <int> value
    return True


cdef int _eval_text(Session s, bint read_only) except -1:
    cdef Scripts scripts = scripts_opened(s.engine)
    cdef Script script
    cdef int key_count = 0
    cdef long long added_count = len(scripts.cache.by_name) + scripts.cache.evicted
    if not key_count_at(s, 2, &key_count, NOT_A_COUNT):
        return 0
    try:
        if s.argv[1].len_bytes <= QUICK_TEXT_BYTES:
            script = scripts.cache.script_of(s.argv[1])
        else:
            with Compiling(s, False):
                script = scripts.cache.script_of(s.argv[1])
    except CommandError as error:
        return s.reply_value(error.failure)
    if len(scripts.cache.by_name) + scripts.cache.evicted != added_count and is_router(s):
        replicate(s.engine, EVALED, script.body)
    return scripts.run(s, script, 3, key_count, read_only)


cdef int _eval_digest(Session s, bint read_only) except -1:
    cdef Scripts scripts = scripts_opened(s.engine)
    cdef Script script
    cdef int key_count = 0
    if s.argv[1].len_bytes == DIGEST_CHARS and not key_count_at(s, 2, &key_count, NOT_A_COUNT):
        return 0
    script = scripts.cache.find(s.argv[1])
    if script is None:
        return s.reply_error("NOSCRIPT No matching script. Please use EVAL.")
    return scripts.run(s, script, 3, key_count, read_only)


cdef int _eval(Session s) except -1:
    return _eval_text(s, False)


cdef int _eval_ro(Session s) except -1:
    return _eval_text(s, True)


cdef int _evalsha(Session s) except -1:
    return _eval_digest(s, False)


cdef int _evalsha_ro(Session s) except -1:
    return _eval_digest(s, True)


def install(Registry registry not None):
    """Registers this module's functions. The registry matches them to specs by name."""
    registry.add_compiled(b"eval", <void *> _eval)
    registry.add_compiled(b"eval_ro", <void *> _eval_ro)
    registry.add_compiled(b"evalsha", <void *> _evalsha)
    registry.add_compiled(b"evalsha_ro", <void *> _evalsha_ro)
