"""Function libraries: FUNCTION LOAD, FCALL, and their serialization.

A library's code runs once, when it is loaded, and registers its functions. Unlike scripts, libraries are part of the data: each
command that changes them is replicated verbatim, and a snapshot holds the code of all libraries.

    F5 code                         a library in a snapshot
    F5 code ... version crc64       FUNCTION DUMP, with the same footer as DUMP (dump.pyx)
"""

from node.engine.memory.checkpoints cimport require_open
from node.engine.requests.engine cimport Engine
from node.engine.requests.registry cimport Registry
from node.engine.scripts.cache cimport Script
from node.engine.scripts.shebang cimport read_library_head
from node.engine.scripts.script_commands cimport key_count_at
from node.engine.scripts.scripts cimport Scripts, scripts_of, scripts_opened
from node.engine.requests.session cimport Session
from node.engine.memory.span cimport span_bytes

from node.engine.memory.crc64 import crc64
from node.engine.memory.lzf import unpack
from node.engine.requests.reply import CommandError
from node.engine.scripts.publishing import text_may_publish

cdef enum:
    OPCODE = 0xF5
    DUMP_VERSION = 10  # the first RDB version with functions
    FOOTER_BYTES = 10


cdef str _DAMAGED = "ERR DUMP payload version or checksum are wrong"


cdef class Library:
    """A library's name, its code, and the functions that it registered."""

    cdef readonly bytes name
    cdef readonly bytes code
    cdef readonly list functions

    def __init__(self, name, code, functions):
        self.name = name
        self.code = code
        self.functions = functions


def load_library(Engine engine not None, bytes code not None, bint replace, bint limited=True):
    """FUNCTION LOAD: loads a library and returns its name.

    Args:
        code: its first line is `#!lua name=...`.
        replace: replace an existing library of that name, if the new one loads.
        limited: allow only half a second, so that a client cannot stall this process; see Scripts.load.

    Raises:
        CommandError: with Redis's message; nothing has changed.
    """
    name = read_library_head(code)[0]
    exists = name in scripts_of(engine).libraries
    if exists and not replace:
        raise CommandError(b"ERR Library '%b' already exists" % name)
    _replace_libraries(engine, [name] if exists else [], [code], limited)
    return name


cdef Library _build(Scripts scripts, bytes code, bint limited):
    cdef Script function, whole = Script()
    name, body = read_library_head(code)
    scripts.cache.compile(whole, body, b"@user_function")
    try:
        functions = scripts.load(whole, limited)
    finally:
        scripts.cache.release(whole)
    if not functions:
        raise CommandError("ERR No functions registered")
    may_publish = text_may_publish(body)
    for function in functions:
        function.may_publish = may_publish
    return Library(name, code, functions)


# Deletes the old libraries only after all new ones have loaded, so an error changes nothing.
cdef int _replace_libraries(Engine engine, list old_names, list codes, bint limited) except -1:
    require_open()
    cdef Scripts scripts = scripts_opened(engine)
    cdef Library library  # Cython generates wrong code for `library.functions` if it has to infer this type
    freed = {function.name.lower() for name in old_names for function in scripts.libraries[name].functions}
    libraries, functions = [], {}
    try:
        for code in codes:
            library = _build(scripts, code, limited)
            libraries.append(library)
            for function in library.functions:
                name = function.name.lower()
                if name in functions or (name in scripts.functions and name not in freed):
                    raise CommandError(b"ERR Function %b already exists" % function.name)
                functions[name] = function
    except CommandError:
        for library in libraries:
            for function in library.functions:
                scripts.cache.release(function)
        raise
    for name in old_names:
        delete_library(engine, name)
    for library in libraries:
        scripts.libraries[library.name] = library
        scripts.library_bytes += len(library.code)
    scripts.functions.update(functions)
    return 0


def delete_library(Engine engine not None, bytes name not None):
    """FUNCTION DELETE.

    Raises:
        CommandError: there is none of that name.
    """
    require_open()
    cdef Scripts scripts = scripts_of(engine)
    library = scripts.libraries.pop(name, None)
    if library is None:
        raise CommandError("ERR Library not found")
    scripts.library_bytes -= len(library.code)
    for function in library.functions:
        del scripts.functions[function.name.lower()]
        scripts.cache.release(function)


def flush_libraries(Engine engine not None):
    """FUNCTION FLUSH."""
    require_open()
    for name in list(scripts_of(engine).libraries):
        delete_library(engine, name)


def library_codes(Engine engine not None):
    """Returns the code of each library, for a snapshot."""
    return [library.code for library in scripts_of(engine).libraries.values()]


# ---------------------------------------------------------------------------------------- FUNCTION DUMP

def dump_codes(list codes not None):
    """FUNCTION DUMP: encodes these libraries as a payload for FUNCTION RESTORE, here or in Redis."""
    payload = _encoded(codes) + DUMP_VERSION.to_bytes(2, "little")
    return payload + crc64(payload).to_bytes(8, "little")


def functions_snapshot(Engine engine not None):
    """An RDB file with all libraries and no keys, for `redis-cli --functions-rdb`."""
    content = b"REDIS%04d%b\xff" % (DUMP_VERSION, _encoded(library_codes(engine)))
    return content + crc64(content).to_bytes(8, "little")


def _encoded(list codes):
    return b"".join(b"\xf5" + _length(len(code)) + code for code in codes)


def _length(int count):
    if count < 64:
        return bytes((count,))
    if count < 16384:
        return (0x4000 | count).to_bytes(2, "big")
    return b"\x80" + count.to_bytes(4, "big")


def read_dump(bytes payload not None):
    """The codes of the libraries in a FUNCTION DUMP.

    Raises:
        CommandError: the payload is corrupt or not a FUNCTION DUMP.
    """
    cdef Py_ssize_t end = len(payload) - FOOTER_BYTES
    if end < 0:
        raise CommandError(_DAMAGED)
    version = int.from_bytes(payload[end : end + 2], "little")
    if version == 0 or crc64(payload[: end + 2]) != int.from_bytes(payload[end + 2 :], "little"):
        raise CommandError(_DAMAGED)
    data = payload[:end]
    at = 0
    codes = []
    while at < len(data):
        if data[at] != OPCODE:
            raise CommandError("ERR given type is not a function")
        try:
            code, at = _read_string(data, at + 1)
        except (IndexError, ValueError):
            raise CommandError("ERR failed loading functions") from None
        codes.append(code)
    return codes


def _read_length(bytes data, at):
    """Reads an RDB length. Returns (length or encoding, the next position, whether it is an encoding)."""
    head = data[at]
    if head < 0x40:
        return head, at + 1, False
    if head < 0x80:
        return (head & 63) << 8 | data[at + 1], at + 2, False
    if head == 0x80:
        return int.from_bytes(data[at + 1 : at + 5], "big"), at + 5, False
    return head & 63, at + 1, True


def _read_string(bytes data, at):
    length, at, encoded = _read_length(data, at)
    if encoded:
        if length != 3:  # 3 is LZF; the other encodings are integers, which cannot be a library
            raise ValueError("a library is a text")
        packed, at, _ = _read_length(data, at)
        length, at, _ = _read_length(data, at)
        if length > 1024 * len(data):
            raise ValueError("more than such a text can hold")
        code = unpack(data[at : at + packed], length)
        return code, at + packed
    if at + length > len(data):
        raise IndexError("it ends too early")
    return data[at : at + length], at + length


def restore_libraries(Engine engine not None, list codes not None, str policy not None, bint limited=True):
    """FUNCTION RESTORE.

    Args:
        policy: "flush" the old ones first, "append", or "replace" those of the same name.
        limited: see load_library.

    Raises:
        CommandError: a library cannot be loaded; nothing has changed.
    """
    old, new = scripts_of(engine).libraries, {}
    for code in codes:
        name = read_library_head(code)[0]
        if (policy != "replace" and name in new) or (policy == "append" and name in old):
            raise CommandError(b"ERR Library %b already exists" % name)
        new[name] = code
    _replace_libraries(engine, [name for name in old if policy == "flush" or name in new], list(new.values()), limited)


# ------------------------------------------------------------------------------------------------- FCALL

cdef int _call(Session s, bint read_only) except -1:
    cdef Scripts scripts = scripts_of(s.engine)
    cdef int key_count = 0
    cdef Script function
    function = scripts.functions.get(span_bytes(s.argv[1]).lower())
    if function is None:
        return s.reply_error("ERR Function not found")
    if not key_count_at(s, 2, &key_count, b"ERR Bad number of keys provided"):
        return 0
    return scripts.run(s, function, 3, key_count, read_only)


cdef int _fcall(Session s) except -1:
    return _call(s, False)


cdef int _fcall_ro(Session s) except -1:
    return _call(s, True)


def install(Registry registry not None):
    """Registers this module's functions. The registry matches them to specs by name."""
    registry.add_compiled(b"fcall", <void *> _fcall)
    registry.add_compiled(b"fcall_ro", <void *> _fcall_ro)
