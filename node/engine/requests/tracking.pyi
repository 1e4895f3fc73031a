from node.engine.requests.session import Session

def tracked_prefix(session: Session) -> bytes: ...

class Tracker:
    """The tracking state of one client."""

    redirect_id: int
    broken: bool
    opt_in: bool
    opt_out: bool
    no_loop: bool
    caching: bool
    prefixes: list[bytes] | None
    def describe(self) -> list[bytes]: ...
    def set_caching(self, on: bool = True) -> None: ...

class Tracking:
    """Tracks which clients may have cached which keys. See tracking.pyx."""

    trackers: dict[Tracker, None]
    item_count: int
    key_count_max: int
    def start(
        self,
        session: Session,
        *,
        prefixes: list[bytes] | None = None,
        redirect: Session | None = None,
        opt_in: bool = False,
        opt_out: bool = False,
        no_loop: bool = False,
    ) -> None: ...
    def end(self, session: Session) -> None: ...
    def repeat_invalidation(self, session: Session, key: bytes) -> None: ...
    def set_key_count_max(self, count: int) -> None: ...
    @property
    def key_count(self) -> int: ...
    @property
    def prefix_count(self) -> int: ...
