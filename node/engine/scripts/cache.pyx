"""The script cache: compiles each script once, and finds it by its text or its SHA-1."""

import hashlib

from cpython.bytes cimport PyBytes_AS_STRING, PyBytes_GET_SIZE
from cpython.object cimport PyObject
from libc.stdint cimport uint8_t
from libc.string cimport memcmp

from node.engine.memory.span cimport Span, span_bytes, span_of
from node.engine.scripts.shebang cimport SCRIPT_PLAIN, read_script_head
from node.engine.scripts.job cimport job_of
from node.engine.scripts.lua cimport LUA_ERRMEM, LUA_REGISTRYINDEX, LuaApi, lua_load, lua_State
from node.engine.scripts.lua_run cimport AT_COMPILE, BOTTOM
from node.engine.scripts.lua_sandbox cimport machine_begin, machine_end, machine_note_garbage

from node.engine.requests.reply import CommandError

cdef enum:
    EVALED_MAX = 500  # as in Redis 7.4, so that scripts from EVAL cannot fill the memory
    EVALED_SHARE = 8  # their texts may take 1/8 of the memory limit, because compiled code is several times larger

cdef LuaApi lua
lua_load(&lua)


cdef class Script:
    pass


cdef inline int _near(const uint8_t *digits) noexcept:
    return (digits[0] * 31 + digits[1] * 7 + digits[2]) & (NEAR - 1)


cdef inline bytes _digest(bytes body):
    return hashlib.sha1(body, usedforsecurity=False).hexdigest().encode()


cdef inline Script _near_text(ScriptCache cache, Span body):
    cdef Script script
    if cache.near_bodies[body.len_bytes & (NEAR - 1)] == NULL:
        return None
    script = <Script> <PyObject *> cache.near_bodies[body.len_bytes & (NEAR - 1)]
    if PyBytes_GET_SIZE(script.body) != body.len_bytes:
        return None
    return script if memcmp(PyBytes_AS_STRING(script.body), body.at, <size_t> body.len_bytes) == 0 else None


cdef inline Script _used(ScriptCache cache, Script script):
    cache.use_count += 1
    script.last_use = cache.use_count
    return script


# Drops the least recently used scripts of EVAL, but never the last one.
cdef int _evict(ScriptCache cache) except -1:
    cdef Script script, oldest
    while len(cache.evaled) > (1 if cache.evaled_bytes > cache.machine.limit_bytes // EVALED_SHARE else <int> EVALED_MAX):
        oldest = None
        for script in cache.evaled.values():
            if oldest is None or script.last_use < oldest.last_use:
                oldest = script
        cache.forget(oldest)
        cache.evicted += 1
    return 0


cdef class ScriptCache:
    def __cinit__(self):
        self.by_name = {}
        self.evaled = {}

    cdef Script script_of(self, Span body):
        """The script with this text; compiled, if it is new.

        Raises:
            CommandError: it cannot be compiled.
        """
        cdef Script script = _near_text(self, body)
        if script is not None:
            return _used(self, script)
        script = self.add(span_bytes(body), False)
        self.near_bodies[body.len_bytes & (NEAR - 1)] = <void *> <PyObject *> script
        return script

    cdef Script find_text(self, bytes body):
        return _near_text(self, span_of(PyBytes_AS_STRING(body), PyBytes_GET_SIZE(body))) or self.by_name.get(_digest(body))

    cdef Script find(self, Span name):
        """Returns the script with this digest, in upper or lower case, or None."""
        cdef int place
        cdef Script script
        if name.len_bytes != DIGEST_CHARS:
            return None
        place = _near(name.at)
        if self.near_names[place] != NULL:
            script = <Script> <PyObject *> self.near_names[place]
            if memcmp(PyBytes_AS_STRING(script.name), name.at, DIGEST_CHARS) == 0:
                return _used(self, script)
        script = self.by_name.get(span_bytes(name).lower())
        if script is not None:
            self.near_names[_near(<const uint8_t *> PyBytes_AS_STRING(script.name))] = <void *> <PyObject *> script
            _used(self, script)
        return script

    cdef Script add(self, bytes body, bint kept):
        """The script with this text, compiled if it is new.

        Args:
            kept: keep the script until SCRIPT FLUSH. Otherwise newer scripts may evict it.

        Raises:
            CommandError: it cannot be compiled.
        """
        cdef bytes name = _digest(body)
        cdef Script script = self.by_name.get(name)
        if script is None:
            script = Script()
            script.name = name
            script.body = body
            script.flags = SCRIPT_PLAIN
            code = body
            if body.startswith(b"#!"):
                line, end, rest = body.partition(b"\n")
                if not end:
                    raise CommandError("ERR Invalid script shebang")
                script.flags = read_script_head(line)
                code = b"\n" + rest  # lines keep their numbers
            self.compile(script, code, b"@user_script")
            self.by_name[name] = script
            self.text_bytes += len(body)
            if not kept:
                self.evaled[name] = _used(self, script)
                self.evaled_bytes += len(body)
                _evict(self)
        if kept and self.evaled.pop(name, None) is not None:
            self.evaled_bytes -= len(body)
        return _used(self, script)

    cdef int release(self, Script script) except -1:
        lua.unref(self.machine.L, LUA_REGISTRYINDEX, script.reference)
        if self.machine.used_bytes > self.machine.limit_bytes // 4:  # the next script may need what this one held
            machine_note_garbage(self.machine)
        return 0

    cdef int forget(self, Script script) except -1:
        cdef int index
        for index in range(NEAR):
            if self.near_names[index] == <void *> <PyObject *> script:
                self.near_names[index] = NULL
            if self.near_bodies[index] == <void *> <PyObject *> script:
                self.near_bodies[index] = NULL
        self.release(script)
        if self.evaled.pop(script.name, None) is not None:
            self.evaled_bytes -= len(script.body)
        self.text_bytes -= len(script.body)
        del self.by_name[script.name]
        return 0

    cdef int compile(self, Script script, bytes code, bytes source) except -1:
        cdef lua_State *L = self.machine.L
        cdef Span code_span = span_of(PyBytes_AS_STRING(code), PyBytes_GET_SIZE(code))
        cdef Span source_span = span_of(PyBytes_AS_STRING(source), PyBytes_GET_SIZE(source))
        cdef int status
        cdef size_t len_bytes = 0
        cdef const char *text
        machine_begin(self.machine)
        lua.pushvalue(L, AT_COMPILE)
        lua.pushlightuserdata(L, &code_span)
        lua.pushlightuserdata(L, &source_span)
        status = lua.pcall(L, 2, 0, 0)
        machine_end(self.machine)
        if status == 0 and self.machine.killed:  # it was killed after the parser's last allocation
            lua.unref(L, LUA_REGISTRYINDEX, job_of(L).reference)
            status = LUA_ERRMEM
        self.machine.killed = self.machine.over_limit = False
        self.machine.line = 0
        if self.machine.broke:  # a Python exception is pending
            self.machine.broke = False
            lua.settop(L, BOTTOM)
            return -1
        if status == LUA_ERRMEM:
            machine_note_garbage(self.machine)
        if status != 0:
            text = lua.tolstring(L, -1, &len_bytes)
            message = text[:len_bytes] if text != NULL else b"?"
            lua.settop(L, BOTTOM)
            raise CommandError(
                (b"ERR Error compiling script (new function): " if source == b"@user_script" else b"ERR Error compiling function: ")
                + message
            )
        script.reference = job_of(L).reference
        return 0

    def __len__(self):
        return len(self.by_name)

    def exists(self, bytes digest not None):
        return digest.lower() in self.by_name

    def text(self, bytes digest not None):
        """Returns the text of the script with this digest, in upper or lower case, or None."""
        script = self.by_name.get(digest.lower())
        return None if script is None else script.body

    def flush(self):
        """SCRIPT FLUSH: removes all scripts."""
        if not self.by_name:
            return
        for script in list(self.by_name.values()):
            self.forget(script)
        machine_note_garbage(self.machine)
