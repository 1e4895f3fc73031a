"""What clients do. A job runs beside the event, and a crowd stays connected from before it until after it."""

import resource
import select
import socket
from contextlib import ExitStack, contextmanager
from functools import partial
from itertools import chain

from redis import OutOfMemoryError, ResponseError
from redis.exceptions import ExecAbortError

from chaos.launching import PING, answers
from tests.cluster.full_container.data import MB, TTL_S
from tests.cluster.full_container.servers import PATIENCE_S
from tests.support.protocol import request
from tests.support.waiting import wait_until

OVERWRITE = """
local prefix, noise, size, version, count, members, is_rebuilt, expires, command = unpack(ARGV)
for key = 0, count - 1 do
    local name = prefix .. key
    if is_rebuilt == '1' then redis.call('DEL', name) end
    for element = key * members, (key + 1) * members - 1 do
        local from = element * 1009 % (#noise - size + 1)
        local value = string.format('%08d%04d', element, version) .. noise:sub(from + 1, from + size)
        local filled = {['#'] = element + 1, ['$'] = value}
        local words = {}
        for at = 10, #ARGV do words[at - 9] = filled[ARGV[at]] or ARGV[at] end
        redis.call(command, name, unpack(words))
    end
    if expires == '1' then redis.call('EXPIRE', name, 9999) end
end
"""
BY_PATTERN = """
for _, key in ipairs(redis.call('KEYS', ARGV[1])) do redis.call(ARGV[2], key, unpack(ARGV, 3)) end
"""
PUBLISH = "for _ = 1, ARGV[1] do redis.call('PUBLISH', 'news', ARGV[2]) end"
WORKERS_MIN = 1000


def _reply(connection):
    """Only a refusal for lack of memory is returned. Any other error is a failure."""
    try:
        return connection.read_response()
    except (OutOfMemoryError, ExecAbortError) as refusal:
        return refusal


def _exchange(run, steps):
    """Sends the steps in pipelines of a megabyte, on one connection. Yields each change with its reply."""
    connection, steps = run.client.connection_pool.get_connection(), iter(steps)
    while True:
        data, changes = bytearray(), []
        while len(data) < MB and (step := next(steps, None)):
            data += request(step[0])
            changes.append(step[1])
        if not changes:
            break
        connection.send_packed_command([data])
        yield from ((change, _reply(connection)) for change in changes)
    run.client.connection_pool.release(connection)


def pipeline(run, steps):
    for (keys, elements, version), reply in _exchange(run, steps):
        if isinstance(reply, ResponseError):
            assert version, f"a command that adds nothing was refused: {reply}"
            run.refusals["in a pipeline"] += 1
        else:
            keys.note(elements, version)


def transaction(run, steps):
    _, *queued, (_, replies) = _exchange(run, chain([([b"MULTI"], None)], steps, [([b"EXEC"], None)]))
    if isinstance(replies, ResponseError):
        assert any(isinstance(each, OutOfMemoryError) for _, each in queued) or "OOM" in str(replies), replies
        run.refusals["a transaction"] += 1
        _check_unchanged(run, replies)
        return
    for ((keys, elements, version), _), reply in zip(queued, replies, strict=True):
        assert not isinstance(reply, ResponseError), f"a transaction has run in part: {reply}"
        keys.note(elements, version)


def completes(run, *words):
    try:
        run.client.execute_command(*words)
    except ResponseError as error:
        if not isinstance(error, OutOfMemoryError) and "not enough memory for the script" not in str(error):
            raise
        run.refusals[f"{words[0]} ({str(error)[:60]})"] += 1
        _check_unchanged(run, error)
        return False
    return True


def _check_unchanged(run, refusal):
    """At once, because the next job could hide it."""
    try:
        run.check_keys()
    except AssertionError as difference:
        raise AssertionError(f"refused with '{refusal}', but {difference}") from None


def overwrite(send, run):
    version = next(run.versions)
    send(run, (step for keys in run.data for step in keys.writes(version, run.case.evicts)))


def overwrite_by_script(run):
    version = next(run.versions)
    for keys in run.data:
        numbers = map(
            int, (keys.value_bytes, version, keys.count, keys.members, keys.is_rebuilt, run.case.evicts)
        )
        if completes(run, "EVAL", OVERWRITE, 0, keys.prefix, keys.noise, *numbers, *keys.words):
            keys.note_all(version)


def renew(send, run):
    """Short requests that change every key, faster than a save can copy them."""
    send(run, (keys.renewal(key) for keys in run.data for key in range(keys.count)))


def renew_by_script(run):
    completes(run, "EVAL", BY_PATTERN, 0, "*", "EXPIRE", TTL_S)


def delete(send, run):
    command = run.chance.choice((b"DEL", b"UNLINK"))
    send(run, (keys.deletion(key, command) for keys in run.data for key in range(keys.count)))


def delete_by_command(run):
    for keys in run.data:
        if completes(run, run.chance.choice(("DEL", "UNLINK")), *map(keys.name, range(keys.count))):
            keys.note_all(0)


def delete_by_script(run):
    for keys in run.data:
        if completes(run, "EVAL", BY_PATTERN, 0, keys.prefix + b"*", "DEL"):
            keys.note_all(0)


def flush(run):
    run.client.flushdb(asynchronous=run.chance.random() < 0.5)
    for keys in run.data:
        keys.note_all(0)


def publish_by_script(run):
    message_bytes = run.chance.choice((1000, 100_000))
    with subscribers(run, count=1):
        run.client.eval(PUBLISH, 0, 200 * MB // message_bytes, bytes(message_bytes))


@contextmanager
def _unread(run, count, data, sockets=None):
    """Connections that send this, and never read. Yields a function that counts those with an answer."""
    resource.setrlimit(resource.RLIMIT_NOFILE, (resource.getrlimit(resource.RLIMIT_NOFILE)[1],) * 2)
    replies = select.poll()
    with ExitStack() as stack:
        for _ in range(count):
            sock = stack.enter_context(socket.socket())
            sock.setsockopt(socket.SOL_SOCKET, socket.SO_RCVBUF, 4096)
            sock.connect(("127.0.0.1", run.server.port))
            sock.sendall(data)
            replies.register(sock, select.POLLIN)
            if sockets is not None:
                sockets.append(sock)
        yield lambda: len(replies.poll(0))


@contextmanager
def blocked(run):
    count = run.chance.choice((2000, 5000, 9900))
    run.crowd_size = max(run.crowd_size, count)
    with _unread(run, count, b"BRPOP jobs 0\r\n", sockets := []) as answered:
        wait_until(
            lambda: run.client.info("clients")["blocked_clients"] + answered() >= count,
            f"each of {count} workers waits or is refused",
            within_s=PATIENCE_S,
        )
        refused = answered()
        assert count - refused >= WORKERS_MIN, f"only {count - refused} of {count} workers were accepted"
        run.refusals["workers"] += refused

        if refused:  # the round needs connections too
            for each in sockets[WORKERS_MIN:]:
                each.close()
            wait_until(
                lambda: answers(run.server.port, PING, b"+PONG"), "clients get in", within_s=PATIENCE_S
            )
        yield


@contextmanager
def subscribers(run, count=10):
    with _unread(run, count, b"SUBSCRIBE news\r\n") as answered:
        wait_until(lambda: answered() == count, "each subscriber has an answer")
        for _ in range(70):
            completes(run, "PUBLISH", "news", bytes(100_000))
        yield


@contextmanager
def deaf_readers(run):
    count = run.chance.choice((5, 30))
    with _unread(run, count, b"SELECT 1\r\n" + b"GET page\r\n" * 50) as answered:
        wait_until(lambda: answered() == count, "each reader has an answer")
        yield


REPEATED = {
    "overwrite-by-pipeline": partial(overwrite, pipeline),
    "overwrite-by-transaction": partial(overwrite, transaction),
    "overwrite-by-script": overwrite_by_script,
    "renew-by-pipeline": partial(renew, pipeline),
    "renew-by-transaction": partial(renew, transaction),
    "renew-by-script": renew_by_script,
}
JOBS = REPEATED | {
    "delete-by-pipeline": partial(delete, pipeline),
    "delete-by-transaction": partial(delete, transaction),
    "delete-by-command": delete_by_command,
    "delete-by-script": delete_by_script,
    "flush": flush,
    "publish-by-script": publish_by_script,
}
CROWDS = {"blocked": blocked, "subscribers": subscribers, "deaf-readers": deaf_readers}
