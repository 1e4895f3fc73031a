"""Parses the first line of scripts and libraries: `#!lua flags=no-writes`, `#!lua name=sums`."""

import re

from node.engine.requests.reply import CommandError

_NAME = re.compile(rb"[A-Za-z0-9_]+\Z")
_QUOTED = re.compile(rb"""(["'])([^\s"']*)\1(?!\S)""")
cdef dict _FLAGS = {
    b"no-writes": SCRIPT_NO_WRITES,
    b"allow-oom": SCRIPT_ALLOW_OOM,
    b"allow-stale": SCRIPT_ALLOW_STALE,
    b"no-cluster": SCRIPT_NO_CLUSTER,
    b"allow-cross-slot-keys": SCRIPT_ALLOW_CROSS_SLOT_KEYS,
}


cdef bint is_name(bytes name) except -1:
    return _NAME.match(name) is not None


cdef int read_flags(names) except -1:
    cdef int flags = 0
    for name in names:
        if name not in _FLAGS:
            return UNKNOWN_FLAG
        flags |= <int> _FLAGS[name]
    return flags


cdef tuple names_of_flags(int flags):
    return tuple([name for name, flag in _FLAGS.items() if flags & flag])


# Returns the words after `#!`. The last part of a word may be quoted: name="sums".
cdef list _words(bytes line):
    return _QUOTED.sub(rb"\2", line[2:]).split()


cdef int read_script_head(bytes line) except -1:
    cdef int flags = 0
    words = _words(line)
    if not words or words[0] != b"lua":
        raise CommandError(b"ERR Unexpected engine in script shebang: #!" + (words[0] if words else b""))
    for word in words[1:]:
        name, equals, value = word.partition(b"=")
        if name != b"flags" or not equals:
            raise CommandError(b"ERR Unknown lua shebang option: " + word)
        for flag in filter(None, value.split(b",")):
            if flag not in _FLAGS:
                raise CommandError(b"ERR Unexpected flag in script shebang: " + flag)
            flags |= <int> _FLAGS[flag]
    return flags


cdef tuple read_library_head(bytes code):
    if not code.startswith(b"#!"):
        raise CommandError("ERR Missing library metadata")
    line, end, rest = code.partition(b"\n")
    if not end:
        raise CommandError("ERR Invalid library metadata")
    words = _words(line)
    name = None
    for word in words[1:]:
        if not word.lower().startswith(b"name="):
            raise CommandError(b"ERR Invalid metadata value given: " + word)
        if name is not None:
            raise CommandError("ERR Invalid metadata value, name argument was given multiple times")
        name = word[5:]
    if name is None:
        raise CommandError("ERR Library name was not given")
    if not is_name(name):
        raise CommandError(
            "ERR Library names can only contain letters, numbers, or underscores(_) and must be at least one character "
            "long"
        )
    if words[0].lower() != b"lua":
        raise CommandError(b"ERR Engine '%b' not found" % words[0])
    return name, b"\n" + rest
