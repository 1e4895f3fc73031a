"""Lua's machine code in this process: its place, and one constant that we change in it.

Lua keeps all strings in one hash table. Stock 5.1 hashes every `(length >> 5) + 1`-th byte, so values that differ only in
a few digits collide, and a script that holds N of them takes time in N squared. Redis compiles its Lua to hash every byte.
Lua has no setting for this, so we change the 5 to 16 in our copy of the loaded code: strings below 64 KB then have Redis's
hash. The file stays as it is.

The compiler has inlined the hash in several functions. A test checks that they still agree. If they do not, or the system
forbids the change, Lua keeps its own hash and the log says so: scripts give the same results, some of them slowly.
"""

import logging
import os
import re
from pathlib import Path

from libc.stdint cimport uint8_t, uintptr_t
from libc.stdlib cimport free, realloc
from posix.mman cimport PROT_EXEC, PROT_READ, PROT_WRITE, mprotect

from node.engine.scripts.lua cimport LuaApi, lua_load, lua_State

cdef extern from *:
    void clear_instruction_cache "__builtin___clear_cache"(void *begin, void *end) noexcept

cdef enum:
    SHIFT = 16
    PROBE_BYTES = 100

log = logging.getLogger("grapevine.scripts")

cdef LuaApi lua
lua_load(&lua)

cdef uintptr_t code_begin = 0
cdef uintptr_t code_end = 0
cdef bint changed = False


cdef bint is_lua_code(const void *instruction) noexcept:
    return code_begin <= <uintptr_t> instruction < code_end


def hash_shifts(bytes code not None, str processor not None):
    """Finds each `length >> 5` that the hash's `h >> 2` follows closely. Returns offset -> the byte that shifts by SHIFT."""
    if processor == "x86_64":  # shr $5, r64 ... shr $2, r32
        found = re.finditer(rb"(?s)[\x48\x49]\xc1[\xe8-\xef]\x05(?=.{0,96}?(?<![\x48\x49])\xc1[\xe8-\xef]\x02)", code)
        return {each.start() + 3: SHIFT for each in found}
    if processor == "aarch64":  # lsr x, x, #5 ... lsr w, w, #2 or add w, w, w, lsr #2
        words = memoryview(code).cast("I")
        return {
            4 * at + 2: 0x40 | SHIFT
            for at, word in enumerate(words)
            if word >> 10 == 0x34D17F
            and any([later >> 10 == 0x14C09F or (later >> 10) & 0x3FF83F == 0x2D002 for later in words[at : at + 24]])
        }
    return {}


def hashes_every_byte():
    """Whether this process's Lua has Redis's hash."""
    prepare_image()
    return changed


cdef bint _write(dict bytes_at) except -1:
    cdef uint8_t *code = <uint8_t *> code_begin
    # One call asks for both rights, so a refusal leaves the code executable.
    if mprotect(code, code_end - code_begin, PROT_READ | PROT_WRITE | PROT_EXEC) != 0:
        return False
    for offset, byte in bytes_at.items():
        code[<size_t> offset] = byte
    clear_instruction_cache(code, <void *> code_end)
    mprotect(code, code_end - code_begin, PROT_READ | PROT_EXEC)
    return True


cdef void *_allocate(void *_owner, void *block, size_t _old_bytes, size_t new_bytes) noexcept:
    if new_bytes > 0:
        return realloc(block, new_bytes)
    free(block)
    return NULL


cdef int _probe(lua_State *L) noexcept:
    """Makes one long string in every way that Lua has, and raises unless all give the same object."""
    cdef const char *chunk = <const char *> lua.touserdata(L, 1)
    cdef const char *text = chunk + 8
    cdef int index
    lua.pushlstring(L, text, PROBE_BYTES)
    text = lua.tolstring(L, 2, NULL)
    lua.pushstring(L, text)
    lua.pushfstring(L, b"%s", text)
    lua.pushlstring(L, text, 10)
    lua.pushstring(L, text + 10)
    lua.concat(L, 2)
    lua.loadbuffer(L, chunk, PROBE_BYTES + 9, b"=probe")
    lua.call(L, 0, 1)
    lua.createtable(L, 0, 1)
    lua.pushvalue(L, 2)
    lua.setfield(L, -2, text)
    lua.getfield(L, -1, text)
    lua.pushvalue(L, 2)
    lua.rawget(L, -3)
    lua.remove(L, -3)
    for index in range(3, lua.gettop(L) + 1):
        if not lua.rawequal(L, 2, index):
            return lua.error(L)
    return 0


cdef bint _hashes_agree() except -1:
    cdef lua_State *L = lua.newstate(_allocate, NULL)
    cdef bytes chunk
    if L == NULL:
        raise MemoryError("no memory for an interpreter of scripts")
    try:
        for number in range(1, 17):  # two different hashes may choose the same bucket by chance
            chunk = b"return '%b'" % (b"%d," % (number * 7919) * PROBE_BYTES)[:PROBE_BYTES]
            if lua.cpcall(L, _probe, <char *> chunk) != 0:
                return False
        return True
    finally:
        lua.close(L)


cdef int prepare_image() except -1:
    global code_begin, code_end, changed
    cdef bytes code
    if code_end != 0:
        return 0
    for line in Path("/proc/self/maps").read_bytes().splitlines():
        begin, end = [int(address, 16) for address in line.split()[0].split(b"-")]
        if begin <= <uintptr_t> lua.newstate < end:
            code_begin, code_end = begin, end
    code = (<const char *> code_begin)[: code_end - code_begin]
    shifts = hash_shifts(code, os.uname().machine)
    changed = len(shifts) > 0 and _write(shifts)
    if changed and not _hashes_agree():
        changed = False
        if not _write({offset: code[offset] for offset in shifts}):
            raise RuntimeError("cannot restore Lua's string hash")
    if not changed:
        log.warning("cannot change Lua's string hash here: scripts that hold many similar long strings will be slow")
    return 0
