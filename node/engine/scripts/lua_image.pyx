"""Locates Lua's machine code in this process, and patches one constant in it.

Lua keeps all strings in one hash table. Stock 5.1 hashes every `(length >> 5) + 1`-th byte, so values that differ only in
a few digits collide, and a script that holds N of them takes O(N^2) time. Redis compiles its Lua to hash every byte.
Lua has no setting for this, so we change the 5 to 14 in our copy of the loaded code: strings below 16 KB then have Redis's
hash. Of longer ones it reads at most 16 KB, which bounds the cost of `s = s .. piece`. The file stays as it is.

The compiler has inlined the hash in several functions. A test checks that they still agree. If they do not, or the system
forbids the change, Lua keeps its own hash and a warning is logged. Scripts then give the same results, but some run slowly.
"""

import logging
import os
import re
import sys
from pathlib import Path

from libc.stdint cimport uint8_t, uintptr_t
from libc.stdlib cimport free, realloc
from posix.mman cimport PROT_EXEC, PROT_READ, PROT_WRITE, mprotect

from node.engine.scripts.lua cimport LuaApi, lua_load, lua_State

cdef extern from *:
    void clear_instruction_cache "__builtin___clear_cache"(void *begin, void *end) noexcept

cdef enum:
    SHIFT = 14
    MIX_BYTES = 24  # the greatest distance between the two shifts of one round of the hash
    HASH_BYTES = 100  # the greatest distance from the shift of the length to those two shifts
    PROBE_BYTES = 100

log = logging.getLogger("grapevine.scripts")

cdef LuaApi lua
lua_load(&lua)

cdef uintptr_t code_begin = 0
cdef uintptr_t code_end = 0
cdef bint changed = False


cdef bint is_lua_code(const void *instruction) noexcept:
    return code_begin <= <uintptr_t> instruction < code_end


# The offsets of each `length >> 5` of 64 bits, and of each `h >> 2` and `h << 5` of 32 bits.
cdef tuple _find_shifts(bytes code, str processor):
    if processor == "x86_64":
        # A pattern that begins with a literal byte is found many times faster. H and I are the prefixes for 64 bits.
        forms = rb"\xc1[\xe8-\xef]\x05(?<=[HI]...)", rb"\xc1[\xe8-\xef]\x02(?<![HI]...)", rb"\xc1[\xe0-\xe7]\x05(?<![HI]...)"
        lengths, rights, lefts = [[each.start() for each in re.finditer(form, code)] for form in forms]
        return [at - 1 for at in lengths], rights, lefts
    lengths, rights, lefts = [], [], []
    if processor == "aarch64":
        for at, word in enumerate(memoryview(code).cast("I")):
            if word >> 10 == 0x34D17F:  # lsr x, x, #5
                lengths.append(4 * at)
            elif word >> 10 == 0x14C09F or (word >> 10) & 0x3FF83F == 0x2D002:  # lsr w, w, #2, alone or within an add
                rights.append(4 * at)
            elif word >> 10 == 0x14C6DA or (word >> 10) & 0x3FF83F == 0x2C005:  # lsl w, w, #5, likewise
                lefts.append(4 * at)
    return lengths, rights, lefts


def hash_shifts(bytes code not None, str processor not None):
    """Returns offset -> new byte for each copy of the hash. The result is empty unless every copy is recognised.

    A copy has `h >> 2` beside `h << 5`, and exactly one `length >> 5` shortly before them. No other code is changed.
    """
    lengths, rights, lefts = _find_shifts(code, processor)
    offset = 3 if processor == "x86_64" else 2
    byte = SHIFT | (0 if processor == "x86_64" else 0x40)
    changes = {}
    for right in rights:
        if any([abs(left - right) <= MIX_BYTES for left in lefts]):
            before = [length for length in lengths if 0 < right - length <= HASH_BYTES]
            if len(before) != 1:
                return {}
            changes[before[0] + offset] = byte
    return changes


def hashes_every_byte():
    """Whether this process's Lua has Redis's hash."""
    prepare_image()
    return changed


cdef bint _write(dict bytes_at) except -1:
    cdef uint8_t *code = <uint8_t *> code_begin
    # Request write and execute permission in one call, so that a refusal leaves the code executable.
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
    cdef bytes code = b"", rights = b""
    if code_end != 0:
        return 0
    for line in Path("/proc/self/maps").read_bytes().splitlines():
        begin, end = [int(address, 16) for address in line.split()[0].split(b"-")]
        if begin <= <uintptr_t> lua.newstate < end:
            code_begin, code_end, rights = begin, end, line.split()[1]
    # The mapping must be readable and private. If lupa was imported, its interpreters may hold strings with the old hash.
    if rights == b"r-xp" and "lupa.lua51" not in sys.modules:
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
