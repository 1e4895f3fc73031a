# TLS on a socket, using the installed OpenSSL.
from node.engine.memory.span cimport Span

cdef enum:
    EPROTO = 71  # the errno for a fatal TLS error
    TLS_RECORD_BYTES = 16384  # the largest record; a read with this much room leaves no data behind in OpenSSL


cdef class TlsContext:
    cdef void *_context  # SSL_CTX, owned
    cdef bytes _key_password  # kept alive because OpenSSL reads it while loading the key

    # Creates the TLS state for the client at `fd`. The caller owns it until tls_end.
    cdef void *begin(self, int fd) except NULL


cdef class TlsStream:
    cdef void *_tls  # owned; NULL after `take`
    cdef TlsContext _context

    # Hands the TLS state over to the session that continues the connection.
    cdef void *take(self) except NULL
    cdef int _result(self, int result, str doing) except? -10


# Like recv and send: return the byte count, 0 at end of input, or -1 with errno. For EPROTO, see tls_problem.
cdef ssize_t tls_receive(void *tls, void *into, size_t len_bytes) noexcept
cdef ssize_t tls_send(void *tls, const void *data, size_t len_bytes) noexcept
cdef ssize_t tls_send_pieces(void *tls, const Span *pieces, int count) noexcept
# Goes on with a client's handshake and reads nothing beyond it. Returns as tls_receive: positive once it is over.
cdef ssize_t tls_accept(void *tls) noexcept
# The certificate that the other side has proved to own, in DER format; empty without one.
cdef bytes tls_peer_certificate(void *tls)
# Whether the handshake is complete.
cdef bint tls_established(void *tls) noexcept
# Lets one recv fetch several records. The caller must then check tls_unread after each successful read.
cdef void tls_read_ahead(void *tls) noexcept
cdef bint tls_unread(void *tls) noexcept
# Whether a read has met the end of the socket's input. After a close_notify, OpenSSL does not read that far.
cdef bint tls_ended_silently(void *tls) noexcept
cdef void tls_end(void *tls) noexcept
# Describes the last TLS failure.
cdef str tls_problem()
