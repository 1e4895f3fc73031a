# Channels: the connections inside a tunnel. Each has a descriptor that the calls below treat as a socket's.
from libc.stdint cimport int64_t, uint8_t, uint32_t, uint64_t
from posix.unistd cimport close

from node.engine.memory.buf cimport Buf
from node.engine.memory.span cimport Span

cdef extern from "sys/socket.h" nogil:
    ssize_t send(int fd, const void *data, size_t len_bytes, int flags)
    ssize_t recv(int fd, void *into, size_t len_bytes, int flags)
    int shutdown(int fd, int how)
    enum:
        MSG_DONTWAIT
        MSG_NOSIGNAL
        SHUT_WR

cdef enum:
    CHANNEL_FD_MIN = 1 << 30  # above any descriptor of the kernel, so a system call with one fails
    NO_CHANNEL = 0x7FFFFFFF  # a descriptor that is never open
    FRAME_BYTES_MAX = 8 + 64 * 1024

# The effect of a received frame, if the owner of the multiplexer has to act on it.
cdef enum Effect:
    NO_EFFECT
    OPENED  # the peer asks for a channel: call channel_accept or channel_close
    ACCEPTED  # the answers to multiplexer_open
    REFUSED
    BUFFERED  # the input of a channel that is not being read has grown
    ASKED  # the node holds late input: call channel_report_left for each client that may have repeated it, then multiplexer_answer
    ANSWERED  # the late input can be read

cdef struct Queue:
    Channel *first
    Channel *last

cdef struct Channel:
    Multiplexer *multiplexer  # NULL once it was freed
    int number  # in frames
    int fd  # -1 once this side has closed it
    int port  # its source port, which makes its address unique
    int port_fd  # owned: the socket that reserves this port; -1 at the side that accepts
    int local_port
    bint secure  # it leads to the TLS port
    Buf inbox  # a ring: used_bytes from read_at on are not read yet
    Py_ssize_t read_at
    Py_ssize_t credit_bytes  # how much this side may still send
    Py_ssize_t peer_credit_bytes
    Py_ssize_t read_bytes  # read since the last CREDIT
    uint32_t owed  # bits by kind of frame: not written yet, for lack of room
    uint32_t received  # bits by kind of frame
    bint ended  # this side sends no more
    int64_t sent_ms  # when this side last sent data, or tried to
    bint has_left  # at the node: its client has closed in a cut. Nothing is read until channel_release
    uint32_t interest  # as in epoll
    uint64_t tag
    bint newcomer  # in its TLS handshake
    bint send_failed  # its last send found no room
    Queue *queue  # NULL: in none
    Channel *previous
    Channel *next

# One end of a tunnel, without I/O.
cdef struct Multiplexer:
    bint opens  # only one end opens channels
    bint lost  # the connection has ended
    int socket_fd  # gives the channels their hosts
    Channel **channels  # by number
    int count
    int numbers_end  # no channel has this number or a higher one
    int lowest_free  # no lower number is free
    uint8_t *out  # frames to send
    Py_ssize_t out_bytes
    bint owes  # some channel owes a frame
    Queue ready  # channels that may have an event
    Queue newcomers
    bint idle  # the event loop looks at it again only after a write to wake_fd
    int wake_fd
    uint32_t owed  # bits by kind of frame, for those without a channel
    int64_t now_ms  # this side's clock, which the owner sets
    int64_t asked_about_ms  # by the router's clock, when it wrote the frame that made the node ask
    # At the router:
    bint stamps  # the node takes CLOCK frames
    int64_t stamped_ms
    # At the node:
    bint is_stamped  # a CLOCK frame has arrived
    uint32_t stamp_ms  # its value
    uint32_t offset_ms  # our clock minus the router's, for a frame that arrives at once
    int64_t silent_ms  # the last time at which the owner has found nothing to read
    int64_t asked_ms
    bint holds  # no channel is served until the router's answer


cdef int multiplexer_begin(Multiplexer *multiplexer, int socket_fd, int wake_fd, bint opens) except -1
cdef void multiplexer_free(Multiplexer *multiplexer) noexcept
# Ends every channel as if the peer had closed it.
cdef void multiplexer_lose(Multiplexer *multiplexer) noexcept
# Returns the descriptor of a new channel, which takes over port_fd; -1 if there is no room for one.
cdef int multiplexer_open(Multiplexer *multiplexer, int port, int port_fd, bint secure) noexcept
# Applies the first frame of `input`. Returns its size, 0 if it is incomplete, or -1 if it breaks the protocol.
cdef Py_ssize_t multiplexer_apply(Multiplexer *multiplexer, Span input, Effect *effect, Channel **channel) except -2
# Drops the first sent_bytes of `out`.
cdef void multiplexer_sent(Multiplexer *multiplexer, Py_ssize_t sent_bytes) noexcept
cdef void multiplexer_answer(Multiplexer *multiplexer) noexcept
# The channel that has waited longest with an event, or NULL. It keeps its place.
cdef Channel *first_ready(Queue *queue) noexcept
cdef void move_to_end(Channel *channel) noexcept
cdef uint32_t channel_events(const Channel *channel) noexcept

cdef Channel *channel_at(int fd) noexcept  # NULL: not an open channel
cdef void channel_accept(Channel *channel) noexcept
cdef void channel_report_left(Channel *channel) noexcept
cdef void channel_release(Channel *channel) noexcept
# As the system calls: they return -1 and set errno.
cdef ssize_t channel_receive(int fd, void *into, size_t len_bytes) noexcept
cdef ssize_t channel_send(int fd, const Span *pieces, int count) noexcept
cdef int channel_end(int fd) noexcept
cdef int channel_close(int fd) noexcept
# As epoll_ctl. Events are level-triggered.
cdef int channel_watch(int fd, uint32_t events, uint64_t tag, bint newcomer) except -1
cdef bint channel_input_ended(int fd) noexcept  # the peer sends no more; some input may still be unread
cdef Py_ssize_t channel_held_bytes(int fd) noexcept


cdef inline bint is_channel(int fd) noexcept nogil:
    return fd >= CHANNEL_FD_MIN


cdef inline ssize_t socket_receive(int fd, void *into, size_t len_bytes) noexcept:
    return channel_receive(fd, into, len_bytes) if is_channel(fd) else recv(fd, into, len_bytes, MSG_DONTWAIT)


cdef inline ssize_t socket_send(int fd, const void *data, size_t len_bytes) noexcept:
    cdef Span piece
    if not is_channel(fd):
        return send(fd, data, len_bytes, MSG_DONTWAIT | MSG_NOSIGNAL)
    piece.at = <const uint8_t *> data
    piece.len_bytes = <Py_ssize_t> len_bytes
    return channel_send(fd, &piece, 1)


cdef inline int socket_end(int fd) noexcept:
    return channel_end(fd) if is_channel(fd) else shutdown(fd, SHUT_WR)


cdef inline int socket_close(int fd) noexcept:
    return channel_close(fd) if is_channel(fd) else close(fd)
