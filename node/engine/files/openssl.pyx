"""Loads OpenSSL on first use: the library that Python has loaded, or else the system's.

Rejected: compiling against OpenSSL's headers, which would make them a build dependency.
"""

import ctypes.util
import importlib

cdef extern from "dlfcn.h":
    void *dlopen(const char *path, int flags)
    void *dlsym(void *library, const char *name)
    int RTLD_NOW

cdef void *library = NULL


def _library_path():
    importlib.import_module("_ssl")  # loads OpenSSL; if _ssl links it statically, the system's library is used
    with open("/proc/self/maps") as maps:
        for line in maps:
            path = line.split(maxsplit=5).pop().strip()
            if "/libssl" in path and not path.endswith(" (deleted)"):
                return path
    return ctypes.util.find_library("ssl") or "libssl.so.3"


cdef void *openssl_function(const char *name) except NULL:
    global library
    cdef void *address
    cdef bytes path
    if library == NULL:
        path = _library_path().encode()
        library = dlopen(path, RTLD_NOW)  # this also loads libcrypto, and dlsym finds its functions through this handle
    if library == NULL:
        raise OSError(
            f"TLS and encrypted files need OpenSSL 3, and {path.decode()} is not there"
            " (Debian, Ubuntu: apt-get install libssl3)"
        )
    address = dlsym(library, name)
    if address == NULL:
        raise OSError(f"OpenSSL here has no {(<bytes> name).decode()}: TLS and encrypted files need version 3")
    return address
