"""Redis's patterns over bytes: `*`, `?`, `[a-z]`, `[^x]`, backslash.

Only the last star is ever backtracked. Once the part between two stars has matched, matching it further right cannot help. That
bounds the work by the product of the lengths. Backtracking every star, as recursion does, is exponential in the number of stars,
and patterns are untrusted input.

Where Redis's own matcher has quirks we have them too: an empty text matches only an empty pattern (even
`*` does not match it), a range may be written backwards, a class without its bracket ends with
the pattern, and a backslash at the very end stands for itself.
"""

from libc.stdint cimport uint8_t
from libc.string cimport memchr

from node.engine.memory.checkpoints cimport checkpoint, checkpoint_quietly
from node.engine.memory.span cimport span_of

cdef enum:
    STEP_WORK = 3
    PREFIX_BYTES_MAX = 256
    SKIP_BYTES_MAX = 65536
    SKIPPED_BYTES_PER_STEP = 32


# Subtracts `count` from steps[0], or calls a checkpoint if `steps` is NULL. Returns whether to give up.
cdef inline bint _spend(int64_t *steps, int64_t count) noexcept nogil:
    if steps == NULL:
        return checkpoint_quietly(STEP_WORK * count)
    steps[0] -= count
    return steps[0] < 0


cdef inline uint8_t _lower(uint8_t byte, bint ignore_case) noexcept nogil:
    return byte + 32 if ignore_case and byte >= 65 and byte <= 90 else byte


# Matches one byte against the pattern element at at[0], which is not a star, and advances at[0] past that element.
cdef bint _match_byte(Span pattern, Py_ssize_t *at, uint8_t raw, bint ignore_case, int64_t *steps) noexcept nogil:
    cdef Py_ssize_t index = at[0]
    cdef uint8_t byte = _lower(raw, ignore_case)
    cdef uint8_t kind = pattern.at[index]
    cdef uint8_t first, last
    cdef bint negated = False, matched = False
    index += 1
    if kind == 63:  # ?
        at[0] = index
        return True
    if kind == 92 and index < pattern.len_bytes:  # backslash
        at[0] = index + 1
        return _lower(pattern.at[index], ignore_case) == byte
    if kind != 91:  # [
        at[0] = index
        return _lower(kind, ignore_case) == byte
    if index < pattern.len_bytes and pattern.at[index] == 94:  # ^
        negated = True
        index += 1
    while index < pattern.len_bytes and not _spend(steps, 1):
        if pattern.at[index] == 92 and index + 1 < pattern.len_bytes:
            if _lower(pattern.at[index + 1], ignore_case) == byte:
                matched = True
            index += 2
        elif pattern.at[index] == 93:  # ]
            index += 1
            break
        elif index + 2 < pattern.len_bytes and pattern.at[index + 1] == 45:  # a-z
            first = _lower(pattern.at[index], ignore_case)
            last = _lower(pattern.at[index + 2], ignore_case)
            if (first <= byte and byte <= last) or (last <= byte and byte <= first):
                matched = True
            index += 3
        else:
            if _lower(pattern.at[index], ignore_case) == byte:
                matched = True
            index += 1
    at[0] = index
    return matched != negated


# How many bytes from `at` on differ from this one, up to SKIP_BYTES_MAX.
cdef inline Py_ssize_t _bytes_before(uint8_t byte, Span text, Py_ssize_t at) noexcept nogil:
    cdef Py_ssize_t len_bytes = min(text.len_bytes - at, <Py_ssize_t> SKIP_BYTES_MAX)
    cdef const uint8_t *found = <const uint8_t *> memchr(text.at + at, byte, <size_t> len_bytes)
    return len_bytes if found == NULL else found - (text.at + at)


# How many of the first bytes are equal in both and have no special meaning, up to PREFIX_BYTES_MAX. -1: such a byte differs.
cdef inline Py_ssize_t _plain_prefix_bytes(Span pattern, Span text) noexcept nogil:
    cdef Py_ssize_t at, len_bytes = min(pattern.len_bytes, text.len_bytes, <Py_ssize_t> PREFIX_BYTES_MAX)
    for at in range(len_bytes):
        if pattern.at[at] in (42, 63, 91, 92):  # * ? [ backslash
            return at
        if pattern.at[at] != text.at[at]:
            return -1
    return len_bytes


cdef inline bint _matches(Span pattern, Span text, bint ignore_case, int64_t *steps) noexcept nogil:
    cdef Py_ssize_t pattern_at = 0, text_at = 0, skipped
    cdef Py_ssize_t star_at = -1  # the pattern position after the last star
    cdef Py_ssize_t star_text_at = 0  # the text position at which the pattern after that star was last tried
    cdef bint matched
    if text.len_bytes == 0:
        return pattern.len_bytes == 0
    if not ignore_case:  # most patterns are a prefix and a star
        pattern_at = text_at = _plain_prefix_bytes(pattern, text)
        if _spend(steps, max(text_at, 1)) or text_at < 0:
            return False
    while text_at < text.len_bytes:
        if pattern_at < pattern.len_bytes and pattern.at[pattern_at] == 42:
            pattern_at += 1
            if pattern_at == pattern.len_bytes:
                return True
            if _spend(steps, 1):
                return False
            star_at = pattern_at
            star_text_at = text_at
            continue
        matched = False
        if pattern_at < pattern.len_bytes:
            matched = _match_byte(pattern, &pattern_at, text.at[text_at], ignore_case, steps)
        if _spend(steps, 1):
            return False
        if matched:
            text_at += 1
            continue
        if star_at < 0:
            return False
        star_text_at += 1
        if not ignore_case and pattern.at[star_at] not in (63, 91, 92):
            skipped = _bytes_before(pattern.at[star_at], text, star_text_at)
            star_text_at += skipped
            if _spend(steps, skipped // SKIPPED_BYTES_PER_STEP):
                return False
        text_at = star_text_at
        pattern_at = star_at
    while pattern_at < pattern.len_bytes and pattern.at[pattern_at] == 42:
        pattern_at += 1
        if _spend(steps, 1):
            return False
    return pattern_at == pattern.len_bytes


cdef bint glob_matches_within(Span pattern, Span text, int64_t *steps) noexcept nogil:
    return _matches(pattern, text, False, steps)


cdef bint glob_matches_long(Span pattern, Span text) except -1:
    cdef bint matched = _matches(pattern, text, False, NULL)
    checkpoint(0)
    return matched


def matching(bytes pattern not None, list texts not None, *, bint ignore_case=False):
    """The texts that match the pattern, in their order. A command may halt in here."""
    cdef Span wanted = span_of(<const char *> pattern, len(pattern))
    cdef bytes text
    cdef list found = [text for text in texts if _matches(wanted, span_of(<const char *> text, len(text)), ignore_case, NULL)]
    checkpoint(len(texts))
    return found


def matches(bytes pattern not None, bytes text not None, *, bint ignore_case=False):
    """Whether all of `text` matches the pattern. A command may halt in here."""
    cdef bint matched = _matches(
        span_of(<const char *> pattern, len(pattern)), span_of(<const char *> text, len(text)), ignore_case, NULL
    )
    checkpoint(0)
    return matched
