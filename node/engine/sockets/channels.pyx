"""Channels: many connections over one, without I/O. tunnels.pyx moves the frames.

A channel behaves as a non-blocking socket in an epoll set: reads and sends may be partial, one direction can end before the other,
and events are level-triggered. So the pump serves a channel with the code that serves a socket.

A frame has a header of 8 bytes, in little-endian order: its kind (1), a flag (1), the channel's number (2) and a value (4).

    OPEN    from the router. The value is the source port, and the flag selects the TLS port
    ACCEPT  the node's answer; it refuses with CLOSE
    DATA    the value is the number of bytes that follow
    CREDIT  the value is the number of bytes that were read, and so may be sent in addition
    END     the sender sends no more data
    CLOSE   the sender has closed the channel. Its number is free once both sides have sent this

Version 2 adds the frames by which a node learns that a client has given up on a late request (tunnels.pyx). Only LEFT has a channel.

    CLOCK   from the router. The value is its clock in ms, modulo 2**32, when it wrote the frames that follow
    ASK     from the node, which holds all input until the answer. The value is the CLOCK of a frame that was late
    LEFT    from the router. Since that CLOCK, the tunnel has lost packets, and the channel has sent data. Its client has closed
    ANSWER  from the router, behind all LEFT frames. The value is its clock

Each direction begins with WINDOW_BYTES of credit. The receiver can therefore buffer whatever arrives, and a slow client never stops
the others. A change to the frames or the window needs a new version (TUNNEL_VERSIONS in node/network/client_ports.py).
"""

import os

from libc.errno cimport EAGAIN, EBADF, EPIPE
from libc.stdint cimport int32_t, int64_t, uint8_t, uint32_t, uint64_t
from libc.stdlib cimport calloc, free, malloc, realloc
from libc.string cimport memcpy, memmove
from posix.unistd cimport close, write

from node.engine.memory.buf cimport buf_free
from node.engine.memory.span cimport Span

cdef extern from "sys/epoll.h":
    enum:
        EPOLLIN
        EPOLLOUT

cdef extern from *:
    """
    #include <errno.h>
    static int fail_with(int number) { errno = number; return -1; }
    """
    int fail_with(int number) noexcept nogil

cdef enum:
    OPEN = 1
    ACCEPT = 2
    DATA = 3
    CREDIT = 4
    END = 5
    CLOSE = 6
    LEFT = 7
    CLOCK = 8
    ASK = 9
    ANSWER = 10

cdef enum:
    HEADER_BYTES = 8
    DATA_BYTES_MAX = FRAME_BYTES_MAX - HEADER_BYTES
    CHANNELS_MAX = 1 << 16
    WINDOW_BYTES = 256 * 1024
    OUT_BYTES = 512 * 1024
    BULK_OUT_BYTES = 256 * 1024  # large sends fill `out` only so far, which leaves room for small sends of other channels
    SMALL_BYTES = 4096
    STAMP_MS = 20  # between two CLOCK frames, at least
    LATE_MS = 250  # far less than two lost retransmissions take. A needless question costs one round trip

# The open channels of this process, by descriptor.
cdef Channel **table = NULL
cdef int table_size = 0
cdef int table_lowest_free = 0


cdef inline uint32_t _bit(int kind) noexcept:
    return <uint32_t> 1 << kind


# ---------------------------------------------------------------------------------------------- events

cdef void _wake(Multiplexer *multiplexer) noexcept:
    cdef uint64_t one = 1
    if multiplexer.idle:
        multiplexer.idle = False
        write(multiplexer.wake_fd, &one, 8)


cdef void _leave_queue(Channel *channel) noexcept:
    cdef Queue *queue = channel.queue
    if queue == NULL:
        return
    if channel.previous == NULL:
        queue.first = channel.next
    else:
        channel.previous.next = channel.next
    if channel.next == NULL:
        queue.last = channel.previous
    else:
        channel.next.previous = channel.previous
    channel.queue = NULL


cdef void move_to_end(Channel *channel) noexcept:
    cdef Queue *queue = &channel.multiplexer.newcomers if channel.newcomer else &channel.multiplexer.ready
    _leave_queue(channel)
    channel.queue, channel.previous, channel.next = queue, queue.last, NULL
    if queue.last == NULL:
        queue.first = channel
    else:
        queue.last.next = channel
    queue.last = channel


cdef inline bint _wants_to_send(const Channel *channel) noexcept:
    # A TLS handshake waits only for input, since a new socket always has room for it. A tunnel may not.
    return channel.send_failed if channel.newcomer else channel.interest & EPOLLOUT != 0


cdef uint32_t channel_events(const Channel *channel) noexcept:
    cdef uint32_t events = 0
    if not channel.has_left and (channel.inbox.used_bytes > 0 or channel.received & (_bit(END) | _bit(CLOSE))):
        events = channel.interest & EPOLLIN
    if _wants_to_send(channel):
        if channel.received & _bit(CLOSE) or (channel.credit_bytes > 0 and _room_bytes(channel.multiplexer, BULK_OUT_BYTES) > 0):
            events |= <uint32_t> (EPOLLIN if channel.newcomer else EPOLLOUT)
    return events


# A channel that waits only for room in the tunnel stays queued, because no frame of its own will announce that room.
cdef inline bint _belongs_in_queue(const Channel *channel) noexcept:
    return channel_events(channel) != 0 or (_wants_to_send(channel) and channel.credit_bytes > 0)


cdef void _note(Channel *channel) noexcept:
    if channel.queue == NULL and channel.fd >= 0 and _belongs_in_queue(channel):
        move_to_end(channel)
        _wake(channel.multiplexer)


cdef Channel *first_ready(Queue *queue) noexcept:
    cdef Channel *channel = queue.first
    cdef Channel *following
    if channel != NULL and channel.multiplexer.holds:
        return NULL
    while channel != NULL and channel_events(channel) == 0:
        following = channel.next
        if not _belongs_in_queue(channel):
            _leave_queue(channel)
        channel = following
    return channel


cdef int channel_watch(int fd, uint32_t events, uint64_t tag, bint newcomer) except -1:
    cdef Channel *channel = channel_at(fd)
    if channel == NULL:
        raise OSError(EBADF, "channel: " + os.strerror(EBADF))
    if newcomer != channel.newcomer:
        _leave_queue(channel)
    channel.interest, channel.tag, channel.newcomer = events, tag, newcomer
    _note(channel)
    return 0


# -------------------------------------------------------------------------------------- writing frames

cdef inline Py_ssize_t _room_bytes(const Multiplexer *multiplexer, Py_ssize_t limit_bytes) noexcept:
    """For the data of one more frame; negative if not even its header and a CLOCK frame fit."""
    return limit_bytes - multiplexer.out_bytes - 2 * HEADER_BYTES


cdef void _append_header(Multiplexer *multiplexer, int kind, bint flag, int number, int64_t value) noexcept:
    cdef uint8_t *at = multiplexer.out + multiplexer.out_bytes
    cdef int index
    at[0] = <uint8_t> kind
    at[1] = flag
    at[2] = <uint8_t> number
    at[3] = <uint8_t> (number >> 8)
    for index in range(4):
        at[4 + index] = <uint8_t> (value >> (8 * index))
    multiplexer.out_bytes += HEADER_BYTES
    _wake(multiplexer)


cdef inline void _write_header(Channel *channel, int kind, Py_ssize_t value) noexcept:
    cdef Multiplexer *multiplexer = channel.multiplexer
    if multiplexer.stamps and multiplexer.now_ms - multiplexer.stamped_ms >= STAMP_MS:
        multiplexer.stamped_ms = multiplexer.now_ms
        _append_header(multiplexer, CLOCK, False, 0, multiplexer.now_ms)
    _append_header(multiplexer, kind, kind == OPEN and channel.secure, channel.number, value)


cdef void _settle(Channel *channel) noexcept:
    """Writes the frames that the channel owes, as far as there is room. Frees it once both sides have closed it."""
    cdef Multiplexer *multiplexer = channel.multiplexer
    cdef int kind
    if multiplexer.lost:
        channel.owed = 0
    for kind in range(OPEN, LEFT + 1):
        if not channel.owed & _bit(kind):
            continue
        if _room_bytes(multiplexer, OUT_BYTES) < 0:
            multiplexer.owes = True
            return
        channel.owed &= ~_bit(kind)
        if kind == CREDIT:
            _write_header(channel, CREDIT, channel.read_bytes)
            channel.peer_credit_bytes += channel.read_bytes
            channel.read_bytes = 0
        else:
            _write_header(channel, kind, channel.port if kind == OPEN else 0)
    if channel.fd < 0 and channel.received & _bit(CLOSE):
        multiplexer.channels[channel.number] = NULL
        multiplexer.lowest_free = min(multiplexer.lowest_free, channel.number)
        multiplexer.count -= 1
        _free_channel(channel)
        _wake(multiplexer)


cdef inline void _owe(Channel *channel, int kind) noexcept:
    channel.owed |= _bit(kind)
    _settle(channel)


cdef void _settle_tunnel(Multiplexer *multiplexer) noexcept:
    """Writes the ASK or ANSWER that this side owes, behind all that the channels owe."""
    if not multiplexer.owed or multiplexer.lost or multiplexer.owes or _room_bytes(multiplexer, OUT_BYTES) < 0:
        return
    if multiplexer.owed == _bit(ASK):
        _append_header(multiplexer, ASK, False, 0, multiplexer.asked_about_ms)
    else:
        _append_header(multiplexer, ANSWER, False, 0, multiplexer.now_ms)
    multiplexer.owed = 0


cdef void multiplexer_answer(Multiplexer *multiplexer) noexcept:
    multiplexer.owed = _bit(ANSWER)
    _settle_tunnel(multiplexer)


cdef void channel_report_left(Channel *channel) noexcept:
    _owe(channel, LEFT)


cdef void channel_release(Channel *channel) noexcept:
    channel.has_left = False
    _note(channel)


cdef void multiplexer_sent(Multiplexer *multiplexer, Py_ssize_t sent_bytes) noexcept:
    cdef int number
    if sent_bytes == 0:
        return
    multiplexer.out_bytes -= sent_bytes
    memmove(multiplexer.out, multiplexer.out + sent_bytes, <size_t> multiplexer.out_bytes)
    if multiplexer.owes:  # before any data can take the room
        multiplexer.owes = False
        for number in range(multiplexer.numbers_end):
            if multiplexer.channels[number] != NULL and multiplexer.channels[number].owed:
                _settle(multiplexer.channels[number])
    _settle_tunnel(multiplexer)


# ------------------------------------------------------------------------------------- the socket calls

cdef Channel *channel_at(int fd) noexcept:
    cdef Channel *channel
    if not is_channel(fd) or fd - CHANNEL_FD_MIN >= table_size:
        return NULL
    channel = table[fd - CHANNEL_FD_MIN]
    return NULL if channel == NULL or channel.multiplexer == NULL else channel


cdef void channel_accept(Channel *channel) noexcept:
    _owe(channel, ACCEPT)


cdef ssize_t channel_receive(int fd, void *into, size_t len_bytes) noexcept:
    cdef Channel *channel = channel_at(fd)
    cdef Py_ssize_t got
    if channel == NULL:
        return fail_with(EBADF)
    if channel.multiplexer.holds or channel.has_left:
        return fail_with(EAGAIN)
    if channel.inbox.used_bytes == 0:
        return 0 if channel_input_ended(fd) else fail_with(EAGAIN)
    got = min(channel.inbox.used_bytes, <Py_ssize_t> len_bytes)
    _copy_input(channel, <uint8_t *> into, got)
    channel.read_at = (channel.read_at + got) % channel.inbox.cap_bytes
    channel.inbox.used_bytes -= got
    if channel.inbox.used_bytes == 0:
        buf_free(&channel.inbox)
        channel.read_at = 0
    channel.read_bytes += got
    if channel.read_bytes >= WINDOW_BYTES // 4:
        _owe(channel, CREDIT)
    return got


cdef ssize_t channel_send(int fd, const Span *pieces, int count) noexcept:
    cdef Channel *channel = channel_at(fd)
    cdef Multiplexer *multiplexer
    cdef Py_ssize_t total_bytes = 0, left_bytes, part_bytes
    cdef int index
    if channel == NULL:
        return fail_with(EBADF)
    if channel.ended or channel.received & _bit(CLOSE):
        return fail_with(EPIPE)
    multiplexer = channel.multiplexer
    for index in range(count):
        total_bytes += pieces[index].len_bytes
    if total_bytes == 0:
        return 0
    left_bytes = _room_bytes(multiplexer, OUT_BYTES if total_bytes <= SMALL_BYTES else BULK_OUT_BYTES)
    total_bytes = left_bytes = min(total_bytes, left_bytes, channel.credit_bytes, <Py_ssize_t> DATA_BYTES_MAX)
    channel.sent_ms = multiplexer.now_ms
    channel.send_failed = total_bytes <= 0
    if channel.send_failed:
        _note(channel)
        return fail_with(EAGAIN)
    _write_header(channel, DATA, total_bytes)
    for index in range(count):
        part_bytes = min(pieces[index].len_bytes, left_bytes)
        if part_bytes > 0:
            memcpy(multiplexer.out + multiplexer.out_bytes, pieces[index].at, <size_t> part_bytes)
        multiplexer.out_bytes += part_bytes
        left_bytes -= part_bytes
    channel.credit_bytes -= total_bytes
    if channel.queue != NULL and total_bytes > SMALL_BYTES:  # the channels that found no room go first next time
        move_to_end(channel)
    return total_bytes


cdef int channel_end(int fd) noexcept:
    cdef Channel *channel = channel_at(fd)
    if channel == NULL:
        return fail_with(EBADF)
    if not channel.ended:
        channel.ended = True
        _owe(channel, END)
    return 0


cdef int channel_close(int fd) noexcept:
    global table_lowest_free
    cdef int place = fd - CHANNEL_FD_MIN
    cdef Channel *channel = table[place] if 0 <= place < table_size else NULL
    if channel == NULL:
        return fail_with(EBADF)
    table[place] = NULL
    table_lowest_free = min(table_lowest_free, place)
    if channel.multiplexer == NULL:
        _free_channel(channel)
        return 0
    channel.fd = -1
    _leave_queue(channel)
    buf_free(&channel.inbox)
    _owe(channel, CLOSE)
    return 0


cdef bint channel_input_ended(int fd) noexcept:
    cdef Channel *channel = channel_at(fd)
    return channel == NULL or channel.received & (_bit(END) | _bit(CLOSE)) != 0


cdef Py_ssize_t channel_held_bytes(int fd) noexcept:
    cdef Channel *channel = channel_at(fd)
    return 0 if channel == NULL else channel.inbox.cap_bytes


# ------------------------------------------------------------------------------- beginnings and ends

cdef int _free_place() noexcept:
    """The lowest free index of the table, or -1 without memory."""
    global table, table_size, table_lowest_free
    cdef Channel **grown
    cdef int place
    while table_lowest_free < table_size and table[table_lowest_free] != NULL:
        table_lowest_free += 1
    if table_lowest_free == table_size:
        grown = <Channel **> realloc(table, <size_t> (2 * table_size + 64) * sizeof(Channel *))
        if grown == NULL:
            return -1
        for place in range(table_size, 2 * table_size + 64):
            grown[place] = NULL
        table, table_size = grown, 2 * table_size + 64
    return table_lowest_free


cdef Channel *_new_channel(Multiplexer *multiplexer, int number, int port, bint secure) noexcept:
    cdef int place = _free_place()
    cdef Channel *channel = NULL if place < 0 else <Channel *> calloc(1, sizeof(Channel))
    if channel == NULL:
        return NULL
    channel.multiplexer, channel.number, channel.fd = multiplexer, number, CHANNEL_FD_MIN + place
    channel.port, channel.port_fd, channel.secure = port, -1, secure
    channel.credit_bytes = channel.peer_credit_bytes = WINDOW_BYTES
    table[place] = channel
    multiplexer.channels[number] = channel
    multiplexer.count += 1
    multiplexer.numbers_end = max(multiplexer.numbers_end, number + 1)
    return channel


cdef void _free_channel(Channel *channel) noexcept:
    if channel.port_fd >= 0:
        close(channel.port_fd)
    buf_free(&channel.inbox)
    free(channel)


cdef int multiplexer_begin(Multiplexer *multiplexer, int socket_fd, int wake_fd, bint opens) except -1:
    multiplexer.socket_fd, multiplexer.wake_fd, multiplexer.opens = socket_fd, wake_fd, opens
    multiplexer.channels = <Channel **> calloc(CHANNELS_MAX, sizeof(Channel *))
    multiplexer.out = <uint8_t *> malloc(OUT_BYTES)
    if multiplexer.channels == NULL or multiplexer.out == NULL:
        raise MemoryError("no memory for a tunnel")
    return 0


cdef void multiplexer_free(Multiplexer *multiplexer) noexcept:
    cdef Channel *channel
    cdef int number
    for number in range(multiplexer.numbers_end):
        channel = multiplexer.channels[number]
        if channel != NULL and channel.fd >= 0:  # its descriptor must not be reused before its owner closes it
            channel.multiplexer = NULL
        elif channel != NULL:
            _free_channel(channel)
    free(multiplexer.channels)
    free(multiplexer.out)


cdef void multiplexer_lose(Multiplexer *multiplexer) noexcept:
    cdef Channel *channel
    cdef int number
    multiplexer.lost = True
    multiplexer.socket_fd = -1
    multiplexer.out_bytes = 0
    for number in range(multiplexer.numbers_end):
        channel = multiplexer.channels[number]
        if channel != NULL:
            # No answer will come, and the router closes all its clients.
            channel.has_left |= multiplexer.holds and channel.inbox.used_bytes > 0
            channel.received |= _bit(CLOSE)
            _note(channel)
            _settle(channel)
    multiplexer.holds = False
    _wake(multiplexer)


cdef int multiplexer_open(Multiplexer *multiplexer, int port, int port_fd, bint secure) noexcept:
    cdef Channel *channel = NULL
    while multiplexer.lowest_free < CHANNELS_MAX and multiplexer.channels[multiplexer.lowest_free] != NULL:
        multiplexer.lowest_free += 1
    if multiplexer.lowest_free < CHANNELS_MAX and not multiplexer.lost:
        channel = _new_channel(multiplexer, multiplexer.lowest_free, port, secure)
    if channel == NULL:
        return -1
    channel.port_fd = port_fd
    _owe(channel, OPEN)
    return channel.fd


# -------------------------------------------------------------------------------------- reading frames

# The inbox is a ring, because a large value is read while more of it arrives.
cdef void _copy_input(const Channel *channel, uint8_t *into, Py_ssize_t len_bytes) noexcept:
    cdef Py_ssize_t first_bytes = min(len_bytes, channel.inbox.cap_bytes - channel.read_at)
    memcpy(into, channel.inbox.data + channel.read_at, <size_t> first_bytes)
    memcpy(into + first_bytes, channel.inbox.data, <size_t> (len_bytes - first_bytes))


cdef int _keep(Channel *channel, const uint8_t *data, Py_ssize_t len_bytes) except -1:
    cdef Py_ssize_t total_bytes = channel.inbox.used_bytes + len_bytes  # credit keeps it within the window
    cdef Py_ssize_t cap_bytes = min(4 * total_bytes, <Py_ssize_t> WINDOW_BYTES)
    cdef Py_ssize_t at, first_bytes
    cdef uint8_t *grown
    if total_bytes > channel.inbox.cap_bytes:
        grown = <uint8_t *> malloc(<size_t> cap_bytes)
        if grown == NULL:
            raise MemoryError("no memory for a channel's input")
        if channel.inbox.used_bytes > 0:
            _copy_input(channel, grown, channel.inbox.used_bytes)
        free(channel.inbox.data)
        channel.inbox.data, channel.inbox.cap_bytes, channel.read_at = grown, cap_bytes, 0
    at = (channel.read_at + channel.inbox.used_bytes) % channel.inbox.cap_bytes
    first_bytes = min(len_bytes, channel.inbox.cap_bytes - at)
    memcpy(channel.inbox.data + at, data, <size_t> first_bytes)
    memcpy(channel.inbox.data, data + first_bytes, <size_t> (len_bytes - first_bytes))
    channel.inbox.used_bytes = total_bytes
    return 0


cdef bint _is_allowed(const Channel *channel, int kind, Py_ssize_t value) noexcept:
    """Whether the peer may send this frame on an existing channel."""
    cdef bint unanswered = channel.multiplexer.opens and not channel.received & _bit(ACCEPT)
    if channel.received & _bit(CLOSE):
        return False
    if unanswered or kind == CLOSE:
        return kind == ACCEPT or kind == CLOSE
    if kind == CREDIT:
        return channel.credit_bytes + value <= WINDOW_BYTES
    if channel.received & _bit(END):
        return False
    return kind == END or (kind == DATA and 0 < value <= min(channel.peer_credit_bytes, <Py_ssize_t> DATA_BYTES_MAX))


# A frame is late if we looked for it in vain long after it was written. A frame that has waited for a busy node is not.
cdef inline bint _is_late(const Multiplexer *multiplexer) noexcept:
    cdef uint32_t due_ms = multiplexer.stamp_ms + multiplexer.offset_ms
    return multiplexer.is_stamped and <int32_t> (<uint32_t> multiplexer.silent_ms - due_ms) > LATE_MS


cdef void _ask(Multiplexer *multiplexer) noexcept:
    if not multiplexer.holds:
        multiplexer.holds = True
        multiplexer.asked_about_ms = multiplexer.stamp_ms
    multiplexer.asked_ms = multiplexer.now_ms
    multiplexer.owed = _bit(ASK)
    _settle_tunnel(multiplexer)


# The quickest frame gives the offset.
cdef void _note_clock(Multiplexer *multiplexer, uint32_t stamp_ms) noexcept:
    cdef uint32_t offset_ms = <uint32_t> multiplexer.now_ms - stamp_ms
    if not multiplexer.is_stamped or <int32_t> (offset_ms - multiplexer.offset_ms) < 0:
        multiplexer.offset_ms = offset_ms
    multiplexer.stamp_ms = stamp_ms
    multiplexer.is_stamped = True


cdef Effect _note_answer(Multiplexer *multiplexer, uint32_t stamp_ms) noexcept:
    # The clocks may have drifted apart, but the answer was written after the question.
    cdef uint32_t least_offset_ms = <uint32_t> multiplexer.asked_ms - stamp_ms
    if <int32_t> (least_offset_ms - multiplexer.offset_ms) > 0:
        multiplexer.offset_ms = least_offset_ms

    multiplexer.offset_ms += LATE_MS  # so a network that has become slower causes only a few questions
    _note_clock(multiplexer, stamp_ms)
    if _is_late(multiplexer):  # another cut has caught the answer, and more clients may have left
        _ask(multiplexer)
        return NO_EFFECT
    multiplexer.holds = False
    return ANSWERED


cdef bint _apply_to_tunnel(Multiplexer *multiplexer, int kind, Channel *channel, uint32_t value, Effect *effect) noexcept:
    """Applies a frame of version 2. Returns whether the peer may send it."""
    if kind == ASK and multiplexer.stamps:
        multiplexer.asked_about_ms = multiplexer.now_ms - <uint32_t> (<uint32_t> multiplexer.now_ms - value)
        effect[0] = ASKED
    elif kind == CLOCK and not multiplexer.opens:
        _note_clock(multiplexer, value)
    elif kind == LEFT and multiplexer.holds:
        if channel != NULL:  # both sides may have closed it by now
            channel.has_left = True
    elif kind == ANSWER and multiplexer.holds:
        effect[0] = _note_answer(multiplexer, value)
    else:
        return False
    return True


cdef Py_ssize_t multiplexer_apply(Multiplexer *multiplexer, Span input, Effect *effect, Channel **found) except -2:
    cdef const uint8_t *at = input.at
    cdef Channel *channel
    cdef Py_ssize_t value
    cdef int kind, number
    effect[0] = NO_EFFECT
    if input.len_bytes < HEADER_BYTES:
        return 0
    kind = at[0]
    number = at[2] | at[3] << 8
    value = at[4] | at[5] << 8 | at[6] << 16 | <Py_ssize_t> at[7] << 24
    channel = found[0] = multiplexer.channels[number]
    if kind > CLOSE:
        return HEADER_BYTES if _apply_to_tunnel(multiplexer, kind, channel, <uint32_t> value, effect) else -1
    if channel == NULL:
        if kind != OPEN or multiplexer.opens or value > 65535:
            return -1
        found[0] = _new_channel(multiplexer, number, <int> value, at[1] != 0)
        if found[0] == NULL:
            raise MemoryError("no memory for a channel")
        effect[0] = OPENED
        return HEADER_BYTES
    if not _is_allowed(channel, kind, value):
        return -1
    if kind == DATA:
        if input.len_bytes < HEADER_BYTES + value:
            return 0
        channel.peer_credit_bytes -= value
        if channel.fd >= 0:
            if not multiplexer.holds and _is_late(multiplexer):
                _ask(multiplexer)
            _keep(channel, at + HEADER_BYTES, value)
            _note(channel)
            if not channel.interest & EPOLLIN:
                effect[0] = BUFFERED
        return HEADER_BYTES + value
    if kind == CREDIT:
        channel.credit_bytes += value
    elif multiplexer.opens and channel.fd >= 0 and not channel.received & _bit(ACCEPT):
        effect[0] = ACCEPTED if kind == ACCEPT else REFUSED
    channel.received |= _bit(kind)
    _note(channel)
    _settle(channel)
    return HEADER_BYTES


# ------------------------------------------------------------------------------------------ for Python

def is_channel_fd(int fd):
    """Whether a session's descriptor is a channel's, and so unknown to the kernel."""
    return is_channel(fd)


def close_channel(int fd):
    """Closes a channel that no pump has adopted."""
    channel_close(fd)
