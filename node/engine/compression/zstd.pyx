"""Loads the system's libzstd on first use, and calls its stable interface.

Frames never leave the process, so they are stored without the four bytes of their magic number.

Rejected: compiling against zstd's headers, which would make them a build dependency. Training a dictionary takes 200 times as long
as making one of samples as they are, and gains 2 %.
"""

from libc.stdlib cimport free, malloc
from libc.string cimport memcpy

from node.engine.memory.span cimport span_of

cdef extern from "dlfcn.h":
    void *dlopen(const char *path, int flags)
    void *dlsym(void *library, const char *name)
    int RTLD_NOW

LIBRARY = "libzstd.so.1"

cdef enum:
    LEVEL = 1
    MAGIC_BYTES = 4
    FRAME_BYTES_MAX = TEXT_BYTES_MAX + 8192  # above ZSTD_COMPRESSBOUND
    HEADER_BYTES_MAX = 4096  # of a dictionary

cdef struct DictionaryParameters:  # ZDICT_params_t
    int level
    unsigned int notification_level
    unsigned int id

ctypedef void *(*create_fn)() noexcept
ctypedef unsigned int (*is_error_fn)(size_t code) noexcept
ctypedef size_t (*handle_fn)(void *handle) noexcept
ctypedef size_t (*at_level_fn)(void *context, void *into, size_t room, const void *source, size_t size, int level) noexcept
ctypedef size_t (*with_dictionary_fn)(
    void *context, void *into, size_t room, const void *source, size_t size, const void *dictionary
) noexcept
ctypedef void *(*compressing_fn)(const void *dictionary, size_t size, int level) noexcept
ctypedef void *(*decompressing_fn)(const void *dictionary, size_t size) noexcept
ctypedef size_t (*finalize_fn)(
    void *into, size_t room, const void *content, size_t size, const void *samples, const size_t *sizes, unsigned int count,
    DictionaryParameters parameters
) noexcept

cdef struct Library:
    is_error_fn is_error
    at_level_fn compress
    with_dictionary_fn compress_with
    with_dictionary_fn decompress_with
    finalize_fn finalize
    compressing_fn create_compressing
    decompressing_fn create_decompressing
    handle_fn compressing_bytes
    handle_fn decompressing_bytes
    handle_fn free_compressing
    handle_fn free_decompressing
    void *compressor  # the two contexts last as long as the process
    void *decompressor

cdef Library zstd
cdef uint8_t frame_buffer[FRAME_BYTES_MAX]


cdef void *_function(void *library, const char *name) except NULL:
    cdef void *address = dlsym(library, name)
    if address == NULL:
        raise OSError(f"compression needs zstd 1.4.5 or newer, and {LIBRARY} here has no {(<bytes> name).decode()}")
    return address


def load_zstd():
    cdef bytes path = LIBRARY.encode()
    cdef void *library = dlopen(path, RTLD_NOW)
    if library == NULL:
        raise OSError(f"compression needs {LIBRARY}, which is not there (Debian, Ubuntu: apt-get install libzstd1)")
    zstd.is_error = <is_error_fn> _function(library, "ZSTD_isError")
    zstd.compress = <at_level_fn> _function(library, "ZSTD_compressCCtx")
    zstd.compress_with = <with_dictionary_fn> _function(library, "ZSTD_compress_usingCDict")
    zstd.decompress_with = <with_dictionary_fn> _function(library, "ZSTD_decompress_usingDDict")
    zstd.finalize = <finalize_fn> _function(library, "ZDICT_finalizeDictionary")
    zstd.create_compressing = <compressing_fn> _function(library, "ZSTD_createCDict")
    zstd.create_decompressing = <decompressing_fn> _function(library, "ZSTD_createDDict")
    zstd.compressing_bytes = <handle_fn> _function(library, "ZSTD_sizeof_CDict")
    zstd.decompressing_bytes = <handle_fn> _function(library, "ZSTD_sizeof_DDict")
    zstd.free_compressing = <handle_fn> _function(library, "ZSTD_freeCDict")
    zstd.free_decompressing = <handle_fn> _function(library, "ZSTD_freeDDict")
    if zstd.compressor == NULL:
        zstd.compressor = (<create_fn> _function(library, "ZSTD_createCCtx"))()
    if zstd.decompressor == NULL:
        zstd.decompressor = (<create_fn> _function(library, "ZSTD_createDCtx"))()
    if zstd.compressor == NULL or zstd.decompressor == NULL:
        raise MemoryError("no memory for zstd")


cdef Span zstd_compress(const Digested *dictionary, Span text) except *:
    cdef size_t size_bytes
    if dictionary.compressing == NULL:
        size_bytes = zstd.compress(zstd.compressor, frame_buffer, FRAME_BYTES_MAX, text.at, <size_t> text.len_bytes, LEVEL)
    else:
        size_bytes = zstd.compress_with(
            zstd.compressor, frame_buffer, FRAME_BYTES_MAX, text.at, <size_t> text.len_bytes, dictionary.compressing
        )
    if zstd.is_error(size_bytes):  # the buffer holds any frame, so nothing else can fail
        raise MemoryError("no memory to compress a value")
    return span_of(&frame_buffer[<int> MAGIC_BYTES], <Py_ssize_t> size_bytes - MAGIC_BYTES)


cdef int zstd_decompress(const Digested *dictionary, Span frame, uint8_t *into, size_t len_bytes) except -1:
    cdef size_t frame_bytes = MAGIC_BYTES + <size_t> frame.len_bytes
    frame_buffer[0], frame_buffer[1], frame_buffer[2], frame_buffer[3] = 0x28, 0xB5, 0x2F, 0xFD
    memcpy(&frame_buffer[<int> MAGIC_BYTES], frame.at, <size_t> frame.len_bytes)
    if zstd.decompress_with(zstd.decompressor, into, len_bytes, frame_buffer, frame_bytes, dictionary.decompressing) != len_bytes:
        raise RuntimeError("a compressed value is damaged in memory")
    return 0


cdef bint zstd_digest(Digested *dictionary, Span content, const uint8_t *samples, const size_t *sizes, unsigned int count) except -1:
    cdef size_t size_bytes = <size_t> content.len_bytes + HEADER_BYTES_MAX
    cdef void *whole = malloc(size_bytes)
    if whole != NULL:
        # Each frame names its dictionary's id, and a low one takes one byte.
        size_bytes = zstd.finalize(
            whole, size_bytes, content.at, <size_t> content.len_bytes, samples, sizes, count, DictionaryParameters(LEVEL, 0, 1)
        )
        if zstd.is_error(size_bytes):
            free(whole)
            return False
        dictionary.compressing = zstd.create_compressing(whole, size_bytes, LEVEL)
        dictionary.decompressing = zstd.create_decompressing(whole, size_bytes)
        free(whole)
    if dictionary.compressing == NULL or dictionary.decompressing == NULL:
        zstd_free(dictionary)
        raise MemoryError("no memory for a compression dictionary")
    return True


cdef size_t zstd_held_bytes(const Digested *dictionary) noexcept:
    return zstd.compressing_bytes(dictionary.compressing) + zstd.decompressing_bytes(dictionary.decompressing)


cdef void zstd_free_compressing(Digested *dictionary) noexcept:
    zstd.free_compressing(dictionary.compressing)
    dictionary.compressing = NULL


cdef void zstd_free(Digested *dictionary) noexcept:
    zstd_free_compressing(dictionary)
    zstd.free_decompressing(dictionary.decompressing)
    dictionary.decompressing = NULL
