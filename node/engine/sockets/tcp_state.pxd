# What the kernel knows of a TCP connection.
from libc.stdint cimport uint8_t, uint32_t

cdef extern from "sys/socket.h" nogil:
    int getsockopt(int fd, int level, int option, void *value, unsigned int *value_len)
    int setsockopt(int fd, int level, int option, const void *value, unsigned int value_len)
    int listen(int fd, int backlog)
    struct linger:
        int l_onoff
        int l_linger
    enum:
        SHUT_RDWR
        SOL_SOCKET
        SO_LINGER

cdef extern from "sys/ioctl.h" nogil:
    int ioctl(int fd, unsigned long request, ...)
    enum:
        FIONREAD
        TIOCOUTQ

cdef extern from "netinet/tcp.h" nogil:
    struct tcp_info:
        uint8_t tcpi_state
        uint32_t tcpi_last_data_recv  # milliseconds ago
        uint32_t tcpi_last_ack_recv  # likewise. A close has one
    enum:
        SOL_TCP
        TCP_INFO
        TCP_CLOSE
        TCP_CLOSE_WAIT


# False for a Unix socket or a channel.
cdef inline bint read_tcp_info(int fd, tcp_info *info) noexcept:
    cdef unsigned int len_bytes = sizeof(tcp_info)
    return getsockopt(fd, SOL_TCP, TCP_INFO, info, &len_bytes) == 0


# Whether the peer has closed its side or reset the connection.
cdef inline bint is_closed(int fd) noexcept:
    cdef tcp_info info
    return read_tcp_info(fd, &info) and (info.tcpi_state == TCP_CLOSE_WAIT or info.tcpi_state == TCP_CLOSE)


# `queue`: FIONREAD for the unread input, or TIOCOUTQ for the output that the peer has not acknowledged.
cdef inline int queued_bytes(int fd, unsigned long queue) noexcept:
    cdef int count = 0
    return count if ioctl(fd, queue, &count) == 0 else 0


# Whether `close`, or the death of the process, discards the undelivered output. Otherwise the kernel keeps offering it for minutes.
cdef inline void reset_at_close(int fd, bint resets) noexcept:
    cdef linger at_once = linger(resets, 0)
    setsockopt(fd, SOL_SOCKET, SO_LINGER, &at_once, sizeof(at_once))
