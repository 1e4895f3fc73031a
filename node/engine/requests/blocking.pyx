"""A client that is blocked in a command. It waits for one of three things:

- A key. The top of waiters.pyx describes this.
- A reply from another task (WAIT, a cluster change). The handler returns BLOCKED, and the task calls `unblock`.
- Its own long reply, which is built in steps between the commands of other clients.
"""

from libc.math cimport ceill
from libc.stdint cimport INT64_MAX, int64_t, uint64_t

from cpython.bytes cimport PyBytes_AS_STRING, PyBytes_GET_SIZE

from node.engine.memory.checkpoints cimport CHECK_WORK, begin_work, checkpoint, checkpoint_quietly, end_work, progress, require_open
from node.engine.memory.decimals cimport parse_decimal
from node.engine.requests.placement cimport WOKEN, misplaced
from node.engine.requests.authorization cimport forbids
from node.engine.requests.databases cimport closed_refusal
from node.engine.requests.engine cimport LEAVING, PAUSE_ALL, PAUSE_WRITE, Engine
from node.engine.requests.gate cimport EVERYTHING
from node.engine.requests.held cimport HELD_LATE
from node.engine.requests.registry cimport FLAG_WRITE, Command
from node.engine.requests.routing cimport route_command, route_slot
from node.engine.memory.span cimport Span, span_bytes, span_of
from node.engine.requests.votes cimport awaits_vote
from node.engine.requests.waiters cimport PAIRS_MAX, Wait

from node.engine.requests.reply import BLOCKED, NO_REPLY, NULL_ARRAY, CommandError

cdef int64_t CATCH_UP_MS = 15  # too short to halt, or the steps of several clients would make up for each other
cdef int64_t RETRY_WORK = 16384  # as for a command of a transaction

_NOT_A_TIMEOUT = b"ERR timeout is not a float or out of range"
_NEGATIVE = b"ERR timeout is negative"
_TOO_LONG = b"ERR timeout is out of range"


# Behind back-to-back long requests, one step after each would take minutes. So the next step makes up for some of the wait.
def _catching_up(Blocking session, steps, int64_t seen_ms):
    cdef Engine engine = session.engine
    cdef uint64_t until_ticks
    try:
        while True:
            until_ticks = 0
            if engine.halted_ms != seen_ms:
                until_ticks = engine.tick_source() + <uint64_t> (min(engine.halted_ms - seen_ms, CATCH_UP_MS) * 1000 * engine.ticks_per_us)
                seen_ms = engine.halted_ms
            next(steps)
            while until_ticks and engine.tick_source() < until_ticks and not (<object> session).stalled:
                next(steps)
            yield
    except StopIteration as end:
        return end.value
    finally:
        steps.close()


cdef class Blocking(Call):
    # --------------------------------------------------------------------------------------- waiting for keys

    def block_on(
        self,
        list keys,
        int64_t wait_ms,
        int type,
        *,
        on_timeout=NULL_ARRAY,
        list words=None,
        bint also_when_gone=False,
    ):
        """Blocks the client until one of the keys changes, then retries the command. The handler returns this result.

        Args:
            keys: as bytes, in this session's database; all in one slot in cluster mode.
            wait_ms: the timeout; 0: none. It counts from the first attempt, and is ignored on a retry.
            type: TYPE_* of node.engine.requests.waiters. The command is retried when a key holds this type.
            on_timeout: the reply on timeout. It is returned at once where blocking is not allowed.
            words: the command to retry, if it differs from the running one.
            also_when_gone: also retry when a key is deleted or replaced by another type.

        Raises:
            CommandError: clients already wait for too many keys in total. The client is not blocked.
        """
        cdef Engine engine = self.engine
        cdef Wait wait
        if not self.may_block:
            return on_timeout
        if self.waiting is None:
            wait = Wait(
                self,
                engine.monotonic_ms + wait_ms + 1 if wait_ms > 0 else 0,  # the clock is up to 1 ms behind
                self.database,
                type,
                also_when_gone,
                self.arguments() if words is None else words,
                on_timeout,
            )
            if engine.waiters.add(wait, keys) is None:
                raise CommandError(f"ERR clients of this node wait for {PAIRS_MAX} keys already: try again later")
            self.waiting = wait
            wait.began_on_primary = not (engine.read_only or self.keyspace.replica_mode)
            if engine.read_only != engine._was_read_only or self.keyspace.replica_mode != engine._was_replica:
                engine.routes_changed = True  # the role may change back before the next review
            if also_when_gone:
                engine.install_removal_callback()
        return BLOCKED

    cdef int wait_for(self, int first, int last, int64_t wait_ms, int type) except -1:
        cdef int index
        try:
            value = self.block_on([span_bytes(self.argv[index]) for index in range(first, last + 1)], wait_ms, type)
        except CommandError as error:
            value = error.failure
        if value is BLOCKED:
            self.blocked = True
            return 0
        return self.reply_value(value)

    def wait_ms(self, bytes word not None):
        """Converts a timeout in fractional seconds to milliseconds; 0: no timeout.

        Raises:
            CommandError: the timeout is invalid. The text is Redis's.
        """
        cdef int64_t wait_ms = 0
        refusal = self._read_wait(span_of(PyBytes_AS_STRING(word), PyBytes_GET_SIZE(word)), &wait_ms)
        if refusal is not None:
            raise CommandError(refusal.decode("ascii"))
        return wait_ms

    cdef bint wait_ms_at(self, int index, int64_t *wait_ms) except -1:
        refusal = self._read_wait(self.argv[index], wait_ms)
        if refusal is None:
            return True
        self.reply_error_bytes(refusal)
        return False

    cdef bytes _read_wait(self, Span word, int64_t *wait_ms):
        cdef long double value = 0
        if not parse_decimal(word, &value):
            return _NOT_A_TIMEOUT
        value = ceill(value * 1000)
        if value < 0:
            return _NEGATIVE
        # The deadline must fit in 64 bits, as in Redis. A retried command has already passed this check.
        if self.waiting is None and value > <long double> (INT64_MAX - self.engine.keyspace.now_ms):
            return _TOO_LONG
        wait_ms[0] = <int64_t> value
        return None

    def retry_command(self, bytes key not None):
        """Called by the engine when `key` has changed. Retries the command, and returns whether it has replied."""
        cdef Wait wait = self.waiting
        cdef Command command = self.command
        cdef Py_ssize_t mark = self.out.used_bytes
        if self.closing:  # it has left during the request that woke it
            return False
        if self.engine.cluster and self.engine.migrating_to[self._slot_of(key)] <= LEAVING:
            return False  # the engine touches the key again when the hand-over is decided
        if self.engine.review_pauses() >= (PAUSE_WRITE if command.flags & FLAG_WRITE else PAUSE_ALL):
            return False  # the pump touches the key again when the pause ends
        self.blocked = False
        self.ready_key = key
        self.call_mark = mark
        try:
            self.call_words(command, wait.words)
        except Exception as error:
            self.broke(error)
        finally:
            self.ready_key = None
        if self.blocked:
            return False
        self.mute(mark)
        if self.engine.gate.committed != EVERYTHING:
            self.hold_reply(mark, HELD_LATE)
        self._go_on()
        return True

    cdef int retry_call(self, Command command) except -1:
        """Admits the command again, because users and roles may have changed during the wait."""
        cdef Engine engine = self.engine
        cdef bytes refusal = forbids(self, command, self.database, False, self)
        cdef Py_ssize_t unread_bytes = self.out.used_bytes + self.pinned_bytes
        cdef uint64_t due_ticks = progress.due_ticks
        cdef bint outermost
        if refusal is None and engine.cluster and engine.migrating_to[self._slot_of(self.ready_key)] >= 0:
            if not self.keyspace.exists(self.database, self.ready_key):  # MIGRATE has taken it
                refusal = route_command(self, command, self.route_modes())
        if refusal is None:
            refusal = misplaced(self, command, command.flags, WOKEN)
        if refusal is not None:
            command.rejected += 1
            return self.reply_error_bytes(refusal)
        command.calls -= 1  # a retry does not count as a new call
        engine.counters.commands -= 1
        if engine.tick_source != NULL:  # a timer may have woken it, long after the last command
            if engine.timed_count:
                self.timed(False)
            engine.ticks_mark = engine.tick_source()
        outermost = begin_work(<void *> self, self.out.used_bytes)
        progress.due_ticks = due_ticks  # woken commands share one slice, because no turn ends between them
        try:
            self.call(command)
            checkpoint_quietly(RETRY_WORK)
        finally:
            if outermost:
                end_work()
        return 0 if self.blocked else self.measured(command, 0, self.out.used_bytes + self.pinned_bytes - unread_bytes)

    cdef int _slot_of(self, bytes key) except -1:
        return <int> self.keyspace.locate(span_of(PyBytes_AS_STRING(key), PyBytes_GET_SIZE(key))).slot

    def refusal(self):
        """Returns the error that must end this wait for keys, or None if the wait can continue.

        The slot may have moved to another shard, the database may be changing its kind, or this node may have become a replica.
        """
        cdef Engine engine = self.engine
        cdef int slot
        if engine.cluster:
            closed = closed_refusal(self, FLAG_WRITE)
            if closed is not None:
                return closed
            slot = self._slot_of(self.waiting.keys[0])
            if not engine.importing[slot]:
                elsewhere = route_slot(self, slot, self.command.flags, self.route_modes(), [])
                # During a hand-over, new commands are held (empty result) or get TRYAGAIN. A blocked command just keeps waiting.
                if elsewhere and not elsewhere.startswith(b"TRYAGAIN"):
                    return elsewhere
        if (engine.read_only or self.keyspace.replica_mode) and self.waiting.began_on_primary:
            return (
                self.redirection(self.command.flags, False)
                or b"UNBLOCKED force unblock from blocking operation, instance state changed (master -> replica?)"
            )
        return None

    # --------------------------------------------------------------------------------- waiting for an answer

    def block(self):
        """Stops executing this client's commands until `unblock`. Handlers return BLOCKED instead."""
        self.blocked = True

    def unblock(self, value):
        """Replies to the blocked command, and resumes the client.

        Args:
            value: any reply of node.engine.requests.reply; NO_REPLY when the reply was written already.
        """
        require_open()
        self._answer(value)

    def _answer(self, value):
        """As `unblock`, but also during a halt, in which a report may take its last step."""
        cdef Py_ssize_t mark = self.out.used_bytes
        if not self.blocked:
            return
        self.blocked = False
        self.on_resume = None
        if value is not NO_REPLY:
            try:
                self.reply_value(value)
            except Exception as error:  # such as no memory for a long reply; in a trio task, the exception would end the process
                self.call_mark = mark
                self.broke(error)
            self.mute(mark)
        if not awaits_vote(self, mark) and self.engine.gate.committed != EVERYTHING:
            self.hold_reply(mark, HELD_LATE)  # the command that woke us may not have written its effect yet
        self._go_on()

    def reply_in_steps(self, steps):
        """Builds a slow reply in steps, so the reply is not an atomic view. The handler returns this result.

        Args:
            steps: a generator that yields after each fraction of a millisecond and returns the reply. Other clients are served
                between the steps, except within EXEC and scripts, which may only halt there. Like a handler, it may raise CommandError.
        """
        try:
            next(steps)
            while not self.may_block or self.waker is None:
                checkpoint(CHECK_WORK + 1)  # always a check, or the next step could begin with no work left
                next(steps)
        except StopIteration as end:
            return end.value
        self.steps = _catching_up(self, steps, self.engine.halted_ms)
        self.waker(self)
        return BLOCKED

    cdef int take_step(self) except -1:
        cdef bint outermost = begin_work(<void *> self, self.out.used_bytes)
        try:
            next(self.steps)
        except StopIteration as end:
            self._answer(end.value)
        except CommandError as error:
            self._answer(error.failure)
        except Exception as error:
            self.call_mark = self.out.used_bytes
            self.broke(error)
            self.mute(self.call_mark)
            self._answer(NO_REPLY)
        else:
            self.waker(self)
        finally:
            if outermost:
                end_work()
        return 0

    def _go_on(self):
        self.stop_waiting()
        if self.waker is not None:
            self.waker(self)

    def stop_waiting(self):
        """Called when the command has been answered or the client has disconnected."""
        cdef Wait wait = self.waiting
        self.steps = None
        if wait is not None:
            self.waiting = None
            self.engine.waiters.remove(wait)
            if wait.also_when_gone:
                self.engine.install_removal_callback()
