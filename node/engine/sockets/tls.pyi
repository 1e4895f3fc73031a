PROTOCOLS: dict[str, int]
AUTH_CLIENTS: dict[str, int]

class TlsContext:
    """Certificates and rules for one side of a connection. See tls.pyx."""

    def __init__(
        self,
        *,
        cert_file: str,
        key_file: str,
        key_password: str = "",
        ca_file: str = "",
        ca_dir: str = "",
        auth_clients: str = "yes",
        protocols: str = "",
        ciphers: str = "",
        suites: str = "",
        prefer_server: bool = False,
        caching: bool = True,
        cache_size: int = 20480,
        cache_timeout_s: int = 300,
    ) -> None: ...

class MemberContext(TlsContext):
    """The members' own certificate, for both ends of their connections. See tls.pyx."""

    def __init__(self, file: str, name: str) -> None: ...
    def admit_at(self, listener: TlsContext) -> None: ...

WANTS_READ: int
WANTS_WRITE: int

class TlsStream:
    """TLS on an outgoing connection, until the pump takes it over. See tls.pyx."""

    def __init__(self, context: TlsContext, fd: int, *, accepts: bool = False) -> None: ...
    def shake_hands(self) -> int: ...
    def send(self, data: bytes) -> int: ...
    def receive(self) -> bytes | int: ...
    def close(self) -> None: ...
