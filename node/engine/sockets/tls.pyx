"""TLS through direct calls to the OpenSSL that Python has loaded, or to the system's.

    TlsContext   certificates and settings; each change creates a new one, and connections keep theirs
    MemberContext  the members' own certificate, which a listener shows to those who ask for it by name (SNI)
    tls_receive  recv and decrypt     tls_send  encrypt and send
    TlsStream    the same for Python, on an outgoing connection that the pump later takes over

epoll does not report data that is buffered inside OpenSSL. So by default OpenSSL reads only the current record, and every read
here has room for a whole one. That takes two recv calls per record, one of them for the header. A caller that checks `tls_unread`
after each read needs only one (`tls_read_ahead`). If a socket accepts only part of a write, the rest is retried, possibly from a
moved buffer. The two modes below allow that.

Rejected: ssl.MemoryBIO, which makes Python objects and copies of every message.

Source: https://docs.openssl.org/3.0/man3/
"""

import os

from cpython.bytes cimport PyBytes_AS_STRING, PyBytes_FromStringAndSize, PyBytes_GET_SIZE
from libc.errno cimport EAGAIN, ECONNRESET, errno
from libc.stdint cimport uint8_t, uint64_t
from libc.string cimport memcmp, memcpy

from node.engine.files.openssl cimport openssl_function
from node.engine.memory.span cimport Span
from node.engine.sockets.channel_bio cimport use_channel
from node.engine.sockets.channels cimport is_channel

cdef extern from *:
    """
    #include <errno.h>
    static void set_errno(int number) { errno = number; }
    """
    void set_errno(int number) noexcept nogil

cdef enum:
    # From OpenSSL's ssl.h. The values are the same in all versions.
    ERROR_SSL = 1
    ERROR_WANT_READ = 2
    ERROR_WANT_WRITE = 3
    ERROR_SYSCALL = 5
    ERROR_ZERO_RETURN = 6
    BIO_CTRL_EOF = 2
    CTRL_MODE = 33
    CTRL_SESS_CACHE_SIZE = 42
    CTRL_SESS_CACHE_MODE = 44
    CTRL_SERVER_NAME = 55
    CTRL_DH_AUTO = 118
    CTRL_MIN_PROTO = 123
    CTRL_MAX_PROTO = 124
    MODE_PARTIAL_WRITE = 1
    MODE_MOVING_BUFFER = 2
    MODE_RELEASE_BUFFERS = 16  # saves 32 KB per idle connection
    FILE_PEM = 1
    VERIFY_PEER = 1
    VERIFY_MUST = 3
    TLS_1_3 = 0x304
    EXTENSION_SERVER_NAME = 0
    ALERT_INTERNAL_ERROR = 80
    NAME_OFFSET = 5  # in that extension, after the length of the list, and the type and length of its only name

cdef uint64_t OP_IGNORE_UNEXPECTED_EOF = 1 << 7
cdef uint64_t OP_SERVER_PREFERENCE = 1 << 22
cdef uint64_t OP_NO_RENEGOTIATION = 1 << 30

PROTOCOLS = {"tlsv1": 0x301, "tlsv1.1": 0x302, "tlsv1.2": 0x303, "tlsv1.3": 0x304}
AUTH_CLIENTS = {"no": 0, "optional": VERIFY_PEER, "yes": VERIFY_MUST}

ctypedef void *(*_made)(const void *) noexcept nogil
ctypedef void (*_ended)(void *) noexcept nogil
ctypedef int (*_int_query)(const void *) noexcept nogil
ctypedef int (*_moved)(void *, void *, int) noexcept nogil
ctypedef int (*_int_with_int)(void *, int) noexcept nogil
ctypedef void (*_set_flag)(void *, int) noexcept nogil
ctypedef int (*_text)(void *, const char *) noexcept nogil
ctypedef int (*_file)(void *, const char *, int) noexcept nogil
ctypedef int (*_places)(void *, const char *, const char *) noexcept nogil
ctypedef long (*_control)(void *, int, long, void *) noexcept nogil
ctypedef uint64_t (*_options)(void *, uint64_t) noexcept nogil
ctypedef unsigned long (*_number)() noexcept nogil
ctypedef const char *(*_words)(unsigned long) noexcept nogil
ctypedef void (*_verify)(void *, int, void *) noexcept nogil
ctypedef void (*_data)(void *, void *) noexcept nogil
ctypedef long (*_seconds)(void *, long) noexcept nogil
ctypedef int (*_count)(void *, size_t) noexcept nogil
ctypedef long (*_result_of)(const void *) noexcept nogil
ctypedef const char *(*_words_of)(long) noexcept nogil
ctypedef int (*_id)(void *, const void *, unsigned int) noexcept nogil
ctypedef int (*_encoded)(const void *, uint8_t **) noexcept nogil
ctypedef int (*_hello_callback)(void *, int *, void *) noexcept
ctypedef void (*_on_hello)(void *, _hello_callback, void *) noexcept nogil
ctypedef int (*_extension)(void *, unsigned int, const uint8_t **, size_t *) noexcept nogil
ctypedef void *(*_switched)(void *, void *) noexcept nogil

cdef struct Api:
    void *(*method)() noexcept nogil
    _made new_context
    _ended free_context
    _made new_ssl
    _ended free_ssl
    _int_with_int set_fd
    _ended set_accept
    _ended set_connect
    _int_query handshake
    _result_of verify_result
    _words_of verify_words
    _made session_of
    _made peer_of
    _encoded encode_certificate
    _moved read
    _moved write
    _int_query shutdown
    _int_with_int get_error
    _int_query is_finished
    _int_query has_pending
    _made input_of
    _control control_bio
    _set_flag read_ahead
    _control control
    _options set_options
    _text use_chain
    _file use_key
    _places load_places
    _verify set_verify
    _data set_password
    _text set_ciphers
    _text set_suites
    _seconds set_timeout
    _count set_tickets
    _id set_id
    _on_hello on_hello
    _extension hello_extension
    _switched switch_context
    _control control_connection
    _verify set_connection_verify
    _count set_connection_tickets
    _number next_error
    _number peek_error
    _number clear_errors
    _words reason_of

cdef Api api
cdef bint found = False
cdef unsigned long problem = 0  # OpenSSL's error code of the last failure
cdef uint8_t gathered[TLS_RECORD_BYTES]
cdef set admitted = set()  # each MemberContext that OpenSSL points to; a handshake can outlive its listener's TlsContext


cdef int _find() except -1:
    global found
    (<void **> &api.method)[0] = openssl_function(b"TLS_method")
    (<void **> &api.new_context)[0] = openssl_function(b"SSL_CTX_new")
    (<void **> &api.free_context)[0] = openssl_function(b"SSL_CTX_free")
    (<void **> &api.new_ssl)[0] = openssl_function(b"SSL_new")
    (<void **> &api.free_ssl)[0] = openssl_function(b"SSL_free")
    (<void **> &api.set_fd)[0] = openssl_function(b"SSL_set_fd")
    (<void **> &api.set_accept)[0] = openssl_function(b"SSL_set_accept_state")
    (<void **> &api.set_connect)[0] = openssl_function(b"SSL_set_connect_state")
    (<void **> &api.handshake)[0] = openssl_function(b"SSL_do_handshake")
    (<void **> &api.verify_result)[0] = openssl_function(b"SSL_get_verify_result")
    (<void **> &api.verify_words)[0] = openssl_function(b"X509_verify_cert_error_string")
    (<void **> &api.session_of)[0] = openssl_function(b"SSL_get_session")
    (<void **> &api.peer_of)[0] = openssl_function(b"SSL_SESSION_get0_peer")
    (<void **> &api.encode_certificate)[0] = openssl_function(b"i2d_X509")
    (<void **> &api.read)[0] = openssl_function(b"SSL_read")
    (<void **> &api.write)[0] = openssl_function(b"SSL_write")
    (<void **> &api.shutdown)[0] = openssl_function(b"SSL_shutdown")
    (<void **> &api.get_error)[0] = openssl_function(b"SSL_get_error")
    (<void **> &api.is_finished)[0] = openssl_function(b"SSL_is_init_finished")
    (<void **> &api.has_pending)[0] = openssl_function(b"SSL_has_pending")
    (<void **> &api.input_of)[0] = openssl_function(b"SSL_get_rbio")
    (<void **> &api.control_bio)[0] = openssl_function(b"BIO_ctrl")
    (<void **> &api.read_ahead)[0] = openssl_function(b"SSL_set_read_ahead")
    (<void **> &api.control)[0] = openssl_function(b"SSL_CTX_ctrl")
    (<void **> &api.set_options)[0] = openssl_function(b"SSL_CTX_set_options")
    (<void **> &api.use_chain)[0] = openssl_function(b"SSL_CTX_use_certificate_chain_file")
    (<void **> &api.use_key)[0] = openssl_function(b"SSL_CTX_use_PrivateKey_file")
    (<void **> &api.load_places)[0] = openssl_function(b"SSL_CTX_load_verify_locations")
    (<void **> &api.set_verify)[0] = openssl_function(b"SSL_CTX_set_verify")
    (<void **> &api.set_password)[0] = openssl_function(b"SSL_CTX_set_default_passwd_cb_userdata")
    (<void **> &api.set_ciphers)[0] = openssl_function(b"SSL_CTX_set_cipher_list")
    (<void **> &api.set_suites)[0] = openssl_function(b"SSL_CTX_set_ciphersuites")
    (<void **> &api.set_timeout)[0] = openssl_function(b"SSL_CTX_set_timeout")
    (<void **> &api.set_tickets)[0] = openssl_function(b"SSL_CTX_set_num_tickets")
    (<void **> &api.set_id)[0] = openssl_function(b"SSL_CTX_set_session_id_context")
    (<void **> &api.on_hello)[0] = openssl_function(b"SSL_CTX_set_client_hello_cb")
    (<void **> &api.hello_extension)[0] = openssl_function(b"SSL_client_hello_get0_ext")
    (<void **> &api.switch_context)[0] = openssl_function(b"SSL_set_SSL_CTX")
    (<void **> &api.control_connection)[0] = openssl_function(b"SSL_ctrl")
    (<void **> &api.set_connection_verify)[0] = openssl_function(b"SSL_set_verify")
    (<void **> &api.set_connection_tickets)[0] = openssl_function(b"SSL_set_num_tickets")
    (<void **> &api.next_error)[0] = openssl_function(b"ERR_get_error")
    (<void **> &api.peek_error)[0] = openssl_function(b"ERR_peek_error")
    (<void **> &api.clear_errors)[0] = openssl_function(b"ERR_clear_error")
    (<void **> &api.reason_of)[0] = openssl_function(b"ERR_reason_error_string")
    found = True
    return 0


cdef bytes _reason():
    """Returns OpenSSL's first queued error, and clears the rest."""
    cdef const char *words = api.reason_of(api.next_error())
    api.clear_errors()
    return b"no reason given" if words == NULL else <bytes> words


cdef class TlsContext:
    def __init__(
        self, *, str cert_file, str key_file, str key_password="", str ca_file="", str ca_dir="",
        str auth_clients="yes", str protocols="", str ciphers="", str suites="", bint prefer_server=False,
        bint caching=True, int cache_size=20480, int cache_timeout_s=300,
    ):
        """Creates a context. The arguments are the tls-* parameters of redis.conf.

        For outgoing connections (TlsStream), they name our client certificate (none without cert_file) and the authorities that
        we trust. `auth_clients` is then "yes".

        Raises:
            ValueError: a file or value cannot be used; the text names the parameter.
            OSError: there is no OpenSSL.
        """
        cdef uint64_t options = OP_IGNORE_UNEXPECTED_EOF | OP_NO_RENEGOTIATION
        if not found:
            _find()
        self._context = api.new_context(api.method())
        if self._context == NULL:
            raise MemoryError("no memory for TLS")
        api.clear_errors()
        api.control(self._context, CTRL_MODE, MODE_PARTIAL_WRITE | MODE_MOVING_BUFFER | MODE_RELEASE_BUFFERS, NULL)
        api.control(self._context, CTRL_DH_AUTO, 1, NULL)
        api.set_options(self._context, options | (OP_SERVER_PREFERENCE if prefer_server else 0))
        self._choose_protocols(protocols)
        if ciphers and not api.set_ciphers(self._context, ciphers.encode()):
            raise ValueError(f"tls-ciphers {ciphers}: {_reason().decode()}")
        if suites and not api.set_suites(self._context, suites.encode()):
            raise ValueError(f"tls-ciphersuites {suites}: {_reason().decode()}")
        api.control(self._context, CTRL_SESS_CACHE_MODE, 2 if caching else 0, NULL)
        api.control(self._context, CTRL_SESS_CACHE_SIZE, cache_size, NULL)
        api.set_timeout(self._context, cache_timeout_s)
        api.set_tickets(self._context, 1 if caching else 0)  # OpenSSL's default of two tickets per client is slow
        api.set_id(self._context, <const char *> b"grapevine", 9)
        self._key_password = key_password.encode() + b"\0"
        api.set_password(self._context, PyBytes_AS_STRING(self._key_password))
        if cert_file and not api.use_chain(self._context, cert_file.encode()):
            raise ValueError(f"tls-cert-file {cert_file}: {_reason().decode()}")
        if cert_file and not api.use_key(self._context, key_file.encode(), FILE_PEM):
            raise ValueError(f"tls-key-file {key_file}: {_reason().decode()}")
        self._trust(ca_file, ca_dir, AUTH_CLIENTS[auth_clients])

    def __dealloc__(self):
        if self._context != NULL:
            api.free_context(self._context)  # reference-counted, so open connections keep it

    def _choose_protocols(self, str protocols):
        wanted = [PROTOCOLS.get(word.lower()) for word in protocols.split()] or [0x303, 0x304]
        if None in wanted:
            raise ValueError(f"tls-protocols {protocols}: write TLSv1.2 TLSv1.3, or one of them")
        api.control(self._context, CTRL_MIN_PROTO, min(wanted), NULL)
        api.control(self._context, CTRL_MAX_PROTO, max(wanted), NULL)

    def _trust(self, str ca_file, str ca_dir, int mode):
        cdef bytes file = ca_file.encode()
        cdef bytes folder = ca_dir.encode()
        if mode and not ca_file and not ca_dir:
            raise ValueError("tls-auth-clients needs tls-ca-cert-file or tls-ca-cert-dir, or set tls-auth-clients no")
        if (file or folder) and not api.load_places(
            self._context, PyBytes_AS_STRING(file) if file else NULL, PyBytes_AS_STRING(folder) if folder else NULL
        ):
            raise ValueError(f"tls-ca-cert-file {ca_file or ca_dir}: {_reason().decode()}")
        api.set_verify(self._context, mode, NULL)

    cdef void *begin(self, int fd) except NULL:
        cdef void *tls = api.new_ssl(self._context)
        if tls == NULL:
            raise MemoryError("no memory for a TLS connection")
        if not is_channel(fd):
            api.set_fd(tls, fd)
        else:
            try:
                use_channel(tls, fd)
            except (OSError, MemoryError):
                api.free_ssl(tls)
                raise
        api.set_accept(tls)
        return tls


cdef class MemberContext(TlsContext):
    """For both ends of a connection between members. Each shows the certificate in one file, and trusts only that file."""

    cdef bytes _name

    def __init__(self, str file not None, str name not None):
        """`name`: the server name by which members ask for this certificate. Raises as TlsContext."""
        self._name = name.encode()
        TlsContext.__init__(self, cert_file=file, key_file=file, ca_file=file, protocols="TLSv1.3", caching=False)
        api.set_id(self._context, <const char *> b"member", 6)  # so that no client's session resumes as a member's

    def admit_at(self, TlsContext listener not None):
        """Takes over the handshakes of `listener` that ask for our name. This context is then never freed."""
        if self._context == NULL or listener._context == NULL:
            raise ValueError("the context is not initialized")
        admitted.add(self)
        api.on_hello(listener._context, _choose_context, <void *> self)


cdef int _choose_context(void *tls, int *alert, void *argument) noexcept:
    """Unlike OpenSSL's callback for server names, this one runs before the version and the session are chosen."""
    cdef MemberContext members = <MemberContext> argument
    cdef size_t name_bytes = <size_t> PyBytes_GET_SIZE(members._name)
    cdef const uint8_t *names = NULL
    cdef size_t len_bytes = 0
    if not api.hello_extension(tls, EXTENSION_SERVER_NAME, &names, &len_bytes) or len_bytes != NAME_OFFSET + name_bytes:
        return 1
    if memcmp(names + NAME_OFFSET, PyBytes_AS_STRING(members._name), name_bytes) != 0:
        return 1

    if api.switch_context(tls, members._context) == NULL:
        alert[0] = ALERT_INTERNAL_ERROR
        return 0

    # The connection has copied these from the listener's context, and the switch leaves them.
    api.set_connection_verify(tls, VERIFY_MUST, NULL)
    api.set_connection_tickets(tls, 0)
    api.control_connection(tls, CTRL_MAX_PROTO, TLS_1_3, NULL)
    api.control_connection(tls, CTRL_MIN_PROTO, TLS_1_3, NULL)
    return 1


WANTS_READ = -1
WANTS_WRITE = -2


cdef class TlsStream:
    """TLS on an outgoing connection. No method blocks.

    After WANTS_READ or WANTS_WRITE, wait until the socket is ready for that, and repeat the call."""

    def __cinit__(self, TlsContext context not None, int fd, *, bint accepts=False):
        """
        Args:
            fd: a connected, non-blocking socket. The caller still owns it.
            accepts: take the server's side of the handshake.
        """
        self._context = context
        self._tls = context.begin(fd)
        if accepts:
            return

        api.set_connect(self._tls)
        if isinstance(context, MemberContext):
            if not api.control_connection(self._tls, CTRL_SERVER_NAME, 0, PyBytes_AS_STRING((<MemberContext> context)._name)):
                raise MemoryError("no memory for a TLS connection")

    def __dealloc__(self):
        if self._tls != NULL:  # send no close_notify, because the descriptor may have been reused
            api.free_ssl(self._tls)

    def close(self):
        """Sends close_notify. Call it before closing the socket. Does nothing if the pump has taken over."""
        if self._tls != NULL:
            tls_end(self._tls)
            self._tls = NULL

    cdef void *take(self) except NULL:
        cdef void *tls = self._tls
        if tls == NULL:
            raise ValueError("somebody has it already")
        self._tls = NULL
        return tls

    cdef int _result(self, int result, str doing) except? -10:
        cdef int why
        cdef long verdict
        if result > 0:
            return result
        why = api.get_error(self._tls, result)
        if why == ERROR_WANT_READ:
            return WANTS_READ
        if why == ERROR_WANT_WRITE:
            return WANTS_WRITE
        verdict = api.verify_result(self._tls)
        reason = _reason().decode("ascii", "replace")
        if verdict:
            reason += ": " + (<bytes> api.verify_words(verdict)).decode("ascii", "replace")
        elif why == ERROR_SYSCALL or why == ERROR_ZERO_RETURN:
            reason = "it closed the connection" if errno == 0 else os.strerror(errno)
        raise ConnectionError(f"TLS: {doing}: {reason}")

    def shake_hands(self):
        """Advances the handshake, which also verifies the peer.

        Returns:
            1 when it is done, else WANTS_READ or WANTS_WRITE.
        Raises:
            ConnectionError: the handshake failed; the message gives the reason.
        """
        set_errno(0)
        api.clear_errors()
        return self._result(api.handshake(self._tls), "no connection came about")

    def send(self, bytes data not None):
        """Returns the number of bytes sent, or WANTS_READ or WANTS_WRITE. After those, retry with the same data.

        Raises:
            ConnectionError: the connection broke.
        """
        set_errno(0)
        api.clear_errors()
        return self._result(
            api.write(self._tls, PyBytes_AS_STRING(data), <int> min(<Py_ssize_t> len(data), TLS_RECORD_BYTES)),
            "the connection broke",
        )

    def receive(self):
        """Returns the received bytes (empty at end of input), or WANTS_READ or WANTS_WRITE.

        Raises:
            ConnectionError: the connection broke.
        """
        cdef int got
        set_errno(0)
        api.clear_errors()
        got = api.read(self._tls, gathered, TLS_RECORD_BYTES)
        if got <= 0 and api.get_error(self._tls, got) == ERROR_ZERO_RETURN:
            return b""
        got = self._result(got, "the connection broke")
        return got if got < 0 else PyBytes_FromStringAndSize(<const char *> gathered, got)


cdef ssize_t _failed(void *tls, int result) noexcept:
    """Translates an OpenSSL failure to a result and errno, as from recv and send."""
    global problem
    cdef int why = api.get_error(tls, result)
    if why == ERROR_ZERO_RETURN:
        return 0
    if why == ERROR_WANT_READ or why == ERROR_WANT_WRITE:
        set_errno(EAGAIN)
    elif why == ERROR_SSL:
        problem = api.next_error()
        api.clear_errors()
        set_errno(EPROTO)
    elif errno == 0 or errno == EAGAIN:
        set_errno(ECONNRESET)
    return -1


# An old error would be taken for the next call's. Clearing costs much more than looking, even if there is none.
cdef inline void _clear_old_errors() noexcept:
    if api.peek_error() != 0:
        api.clear_errors()


cdef ssize_t tls_receive(void *tls, void *into, size_t len_bytes) noexcept:
    cdef int got
    _clear_old_errors()
    got = api.read(tls, into, <int> min(len_bytes, <size_t> (1 << 30)))
    return got if got > 0 else _failed(tls, got)


cdef ssize_t tls_send(void *tls, const void *data, size_t len_bytes) noexcept:
    cdef int sent
    _clear_old_errors()
    # Write at most one record. OpenSSL requires a retry to offer at least as much as the first try, and this ensures it.
    sent = api.write(tls, <void *> data, <int> min(len_bytes, <size_t> TLS_RECORD_BYTES))
    if sent > 0:
        return sent
    return -1 if _failed(tls, sent) <= 0 else 0


cdef ssize_t tls_send_pieces(void *tls, const Span *pieces, int count) noexcept:
    cdef Py_ssize_t have = 0
    cdef Py_ssize_t more
    cdef int index
    if count > 0 and pieces[0].len_bytes >= TLS_RECORD_BYTES:
        return tls_send(tls, pieces[0].at, TLS_RECORD_BYTES)
    for index in range(count):
        more = min(pieces[index].len_bytes, TLS_RECORD_BYTES - have)
        memcpy(gathered + have, pieces[index].at, <size_t> more)
        have += more
        if have == TLS_RECORD_BYTES:
            break
    return tls_send(tls, gathered, <size_t> have)


cdef ssize_t tls_accept(void *tls) noexcept:
    cdef int result
    api.clear_errors()
    result = api.handshake(tls)
    return result if result > 0 else _failed(tls, result)


cdef bytes tls_peer_certificate(void *tls):
    cdef void *session = api.session_of(tls)  # a resumed one has the certificate of its first handshake
    cdef void *certificate = NULL if session == NULL else api.peer_of(session)
    cdef int len_bytes = 0 if certificate == NULL else api.encode_certificate(certificate, NULL)
    cdef bytes encoded
    cdef uint8_t *at
    if len_bytes <= 0 or api.verify_result(tls) != 0:
        return b""
    encoded = PyBytes_FromStringAndSize(NULL, len_bytes)
    at = <uint8_t *> PyBytes_AS_STRING(encoded)
    return encoded if api.encode_certificate(certificate, &at) == len_bytes else b""


cdef bint tls_established(void *tls) noexcept:
    return api.is_finished(tls)


cdef void tls_read_ahead(void *tls) noexcept:
    api.read_ahead(tls, 1)


cdef bint tls_unread(void *tls) noexcept:
    return api.has_pending(tls)


cdef bint tls_ended_silently(void *tls) noexcept:
    return api.control_bio(api.input_of(tls), BIO_CTRL_EOF, 0, NULL) > 0


cdef void tls_end(void *tls) noexcept:
    if api.is_finished(tls):
        api.shutdown(tls)  # sends close_notify, without waiting for the peer
    api.clear_errors()
    api.free_ssl(tls)


cdef str tls_problem():
    cdef const char *words = api.reason_of(problem) if problem else NULL
    return "no reason given" if words == NULL else (<bytes> words).decode("ascii", "replace")
