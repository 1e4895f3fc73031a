"""The disk of tiering-dir is full, slow, silent, read-only or damaged, and the parameters are wrong."""

import os
import resource
import shutil
import socket
import subprocess
from contextlib import suppress
from itertools import islice
from pathlib import Path

import pytest
import redis

from client.resp import encode_command
from tests.node.persistence.parts import Lasting
from tests.node.tiering.parts import PATIENCE_S, Tiered
from tests.support.long_commands import peak_bytes
from tests.support.tiering import MB, fill, is_cold, tiering, value_of, wrong_values
from tests.support.waiting import wait_until

pytestmark = pytest.mark.slow
KEYS = range(6000)
FOR_EVER_MS = 3_600_000


class OnOwnDisk(Tiered):
    """Its tiering-dir is a tmpfs with these options, which only this process sees."""

    def __init__(self, directory, options, *settings):
        super().__init__(directory, *settings)
        self._mount = ["unshare", "--map-root-user", "--mount", "sh", "-c"]
        self._mount += [f'mount -t tmpfs -o {options} tier "$0" && exec "$@"', str(self.file.parent)]
        self.file.parent.mkdir()
        if subprocess.run([*self._mount, "true"], capture_output=True, check=False).returncode:
            pytest.skip("this machine allows no private mount")

    def command(self):
        return [*self._mount, *super().command()]

    @property
    def disk(self):
        return Path(f"/proc/{self.pid}/root{self.file.parent}")


def all_on_disk(node):
    """The numbers of the keys whose records have been written."""
    content = node.file.read_bytes()
    return (n for n in KEYS if is_cold(node.client, f"key:{n}") and value_of(n) in content)


def on_disk(node):
    return wait_until(lambda: list(islice(all_on_disk(node), 1)))[0]


def flip_a_bit(node, number):
    with node.file.open("r+b") as file:
        content, at = file.read(), -1
        while (at := content.find(value_of(number), at + 1)) >= 0:
            file.seek(at + 500)
            file.write(bytes([content[at + 500] ^ 1]))


def fill_until_refused(node):
    """Returns the numbers of the keys that were accepted."""
    pipeline = node.client.pipeline(transaction=False)
    for number in range(20_000):
        pipeline.set(f"key:{number}", value_of(number))
    replies = pipeline.execute(raise_on_error=False)
    assert any(isinstance(reply, redis.OutOfMemoryError) for reply in replies)
    return [number for number, reply in enumerate(replies) if reply is True]


@pytest.fixture
def node(tmp_path):
    with Tiered(tmp_path / "node").start() as started:
        fill(started.client, KEYS)
        yield started


@pytest.fixture
def replica(node, tmp_path):
    with Tiered(tmp_path / "replica", f"replicaof=127.0.0.1 {node.port}").start() as started:
        started.until_copy_of(node)
        yield started


@pytest.mark.long
def test_a_full_file_system_refuses_writes_and_loses_no_value(tmp_path):
    with OnOwnDisk(tmp_path, "size=10m").start() as node:
        accepted = fill_until_refused(node)
        assert len(accepted) > 6000
        assert tiering(node.client)["state"] == "full"
        for first in range(0, len(accepted), 500):
            assert not wrong_values(node.client, accepted[first : first + 500])
        node.client.flushall()
        node.until("tiering_stored_bytes", "0")
        wait_until(lambda: tiering(node.client)["problem"] == "")
        fill(node.client, range(3000))
        assert not wrong_values(node.client, range(3000))


@pytest.mark.long
def test_a_cache_on_a_full_file_system_evicts_and_uses_new_room(tmp_path):
    with OnOwnDisk(tmp_path, "size=40m", "maxmemory-policy=allkeys-lru").start() as node:
        (node.disk / "filler").write_bytes(bytes(28 * MB))
        fill(node.client, range(30_000))
        assert 5000 < node.client.dbsize() < 22_000
        wrong = wrong_values(node.client, range(30_000))  # a value that comes in may evict another key
        assert 5000 < node.client.dbsize() <= 30_000 - len(wrong)
        assert node.client.exists(*(f"key:{number}" for number in wrong)) == 0
        (node.disk / "filler").unlink()
        node.until("tiering_state", "ok")
        node.client.config_resetstat()
        fill(node.client, range(30_000, 36_000))
        assert node.info("evicted_keys") == "0"


@pytest.mark.extended
def test_a_disk_that_refuses_writes_loses_no_value_and_recovers(node):
    _, hard = resource.prlimit(node.pid, resource.RLIMIT_FSIZE)
    resource.prlimit(node.pid, resource.RLIMIT_FSIZE, (0, hard))
    accepted = fill_until_refused(node)
    assert tiering(node.client)["state"] == "failed"
    assert not wrong_values(node.client, KEYS)
    resource.prlimit(node.pid, resource.RLIMIT_FSIZE, (hard, hard))
    node.until("tiering_state", "ok")
    assert not wrong_values(node.client, sorted({*accepted, *KEYS}))


@pytest.mark.long
def test_a_removed_directory_changes_nothing(node):
    shutil.rmtree(node.file.parent)
    fill(node.client, range(6000, 9000))
    assert not wrong_values(node.client, range(9000))
    assert node.terminate() == 0


@pytest.mark.long
def test_a_truncated_file_is_an_error_and_then_a_miss(node):
    number = on_disk(node)
    os.truncate(node.file, 0)
    with pytest.raises(redis.ResponseError, match="IOERR"):
        node.client.get(f"key:{number}")
    some = KEYS[::20]
    lost = wrong_values(node.client, some)
    assert node.client.exists(*(f"key:{number}" for number in lost)) == 0
    assert 0 < len(lost) < len(some)
    fill(node.client, KEYS)
    assert not wrong_values(node.client, KEYS)


@pytest.mark.extended
def test_a_value_that_was_read_before_the_file_was_truncated_is_written_again(node):
    read = range(500)
    assert not wrong_values(node.client, read)
    kept = [number for number in read if not is_cold(node.client, f"key:{number}")]
    os.truncate(node.file, 0)
    assert wrong_values(node.client, range(500, 600))
    fill(node.client, range(6000, 12_000))
    assert not wrong_values(node.client, kept)


@pytest.mark.long
def test_a_primary_that_has_lost_its_file_deletes_nothing_on_its_replica(node, replica):
    digest = replica.digest()
    os.truncate(node.file, 0)
    assert wrong_values(node.client, KEYS[::50])
    assert tiering(node.client)["state"] == "failed"
    node.client.wait(1, 0)
    assert replica.digest() == digest


@pytest.mark.extended
def test_a_flipped_bit_is_an_error_and_then_a_miss_on_every_copy(node, replica):
    number = on_disk(node)
    flip_a_bit(node, number)
    with pytest.raises(redis.ResponseError, match="damaged on disk"):
        node.client.append(f"key:{number}", "more")
    replica.until_copy_of(node)
    assert node.client.get(f"key:{number}") is replica.client.get(f"key:{number}") is None
    assert (node.info("sync_full"), node.info("tiering_damaged_values")) == ("1", "1")
    assert f"key:{number}" in node.log

    flip_a_bit(node, on_disk(node))
    node.client.save()
    replica.until_copy_of(node)
    assert replica.client.dbsize() == len(KEYS) - 2


@pytest.mark.extended
@pytest.mark.parametrize(
    "fault",
    [
        *(
            pytest.param(f"a {each} a flipped bit", marks=pytest.mark.long)
            for each in ("read of", "write to")
        ),
        "a truncated file",
    ],
)
def test_a_damaged_replica_takes_a_new_copy(node, replica, fault):
    number = on_disk(replica)
    if fault == "a truncated file":
        os.truncate(replica.file, 0)
    else:
        flip_a_bit(replica, number)
    if "write" in fault:
        node.client.append(f"key:{number}", "more")
    else:
        with pytest.raises(redis.ResponseError, match="IOERR"):
            replica.client.get(f"key:{number}")
    wait_until(lambda: int(node.info("sync_full")) > 1)
    replica.until_copy_of(node)


def test_others_are_served_while_the_disk_hangs_and_the_process_ends(node):
    on_disk(node)
    keys = [b"key:%d" % number for number in islice(all_on_disk(node), 3)]
    node.ask(f"CONFIG SET maxmemory 4mb debug-tiering-delay-ms {FOR_EVER_MS}")
    node.client.config_resetstat()
    requests = (
        encode_command(b"GET", keys[0]),
        encode_command(b"EVAL", b"return redis.call('GET', KEYS[1])", b"1", keys[1]),
        b"MULTI\r\nGET %b\r\nEXEC\r\n" % keys[2],
    )
    readers = [socket.create_connection(("127.0.0.1", node.port), PATIENCE_S) for _ in requests]
    for reader, request in zip(readers, requests, strict=True):
        reader.sendall(request)
    node.until("tiering_commands_waited_for_reads", "3")
    assert node.client.incr("other") == 1
    assert node.client.strlen(keys[0]) == 1000
    assert node.client.client_kill_filter(addr=f"127.0.0.1:{readers[0].getsockname()[1]}") == 1
    assert node.terminate() == 0
    for reader in readers:
        reader.close()


@pytest.mark.long
def test_a_disk_that_stays_silent_gives_errors_and_then_recovers(node):
    number = on_disk(node)
    node.client.hset("hash", mapping={"n": 1, "text": "x" * 1000})
    node.ask("CONFIG SET debug-tiering yes")
    node.ask("CONFIG SET debug-tiering no")
    node.client.config_set("debug-tiering-delay-ms", FOR_EVER_MS)
    with pytest.raises(redis.ResponseError, match="does not answer"):
        node.client.get(f"key:{number}")
    assert tiering(node.client)["state"] == "failed"
    with pytest.raises(redis.ResponseError):
        node.client.save()
    node.ask("FT.CREATE index ON HASH SCHEMA n NUMERIC")
    with pytest.raises(redis.ResponseError, match="does not answer"):
        node.client.execute_command("FT.SEARCH", "index", "@n:[1 1]")
    accepted = fill_until_refused(node)
    node.client.config_set("debug-tiering-delay-ms", 0)
    node.until("tiering_state", "ok")
    assert not wrong_values(node.client, sorted({*accepted, *KEYS}))
    assert node.call(b"FT.SEARCH", b"index", b"@n:[1 1]", b"NOCONTENT") == [1, b"hash"]


@pytest.mark.long
def test_a_bulk_writer_is_slowed_and_its_input_stays_in_the_socket(node):
    node.client.config_set("maxmemory", "4mb")
    before_bytes = peak_bytes(node.pid, reset=True)
    node.client.config_set("debug-tiering-delay-ms", FOR_EVER_MS)
    numbers = range(6000, 46_000)
    data = memoryview(b"".join(encode_command(b"SET", b"key:%d" % n, value_of(n)) for n in numbers))
    with socket.create_connection(("127.0.0.1", node.port), 0.5) as writer:
        with suppress(TimeoutError):
            while data:
                data = data[writer.send(data) :]
        wait_until(lambda: tiering(node.client)["commands_waited_for_room"] > 0)
        assert data
        assert peak_bytes(node.pid) < before_bytes + 16 * MB
        node.client.config_set("debug-tiering-delay-ms", 0)
        writer.settimeout(PATIENCE_S)
        writer.sendall(data)
        with writer.makefile("rb") as replies:
            assert replies.read(5 * len(numbers)) == b"+OK\r\n" * len(numbers)
    assert not wrong_values(node.client, numbers[::20])


def refusal(node):
    with node:
        assert node.spawn().wait(PATIENCE_S) != 0
        assert "Traceback" not in node.log
        return node.log


def test_a_second_node_leaves_the_directory_alone(node, tmp_path):
    assert "another node uses it" in refusal(Tiered(tmp_path / "second", f"tiering-dir={node.file.parent}"))
    assert node.file.exists()
    assert not wrong_values(node.client, KEYS)


@pytest.mark.extended
def test_a_read_only_disk_is_refused_at_the_start(tmp_path):
    assert "Read-only file system" in refusal(OnOwnDisk(tmp_path, "ro"))


@pytest.mark.parametrize(
    ("settings", "text"),
    [
        ("tiering-dir=tier maxmemory=4mb", "at least 16mb"),
        ("tiering-dir=tier tiering-max-bytes=1gb", "needs maxmemory"),
        ("tiering-max-bytes=1gb maxmemory=4mb", "needs tiering-dir"),
        ("tiering-dir=log tiering-max-bytes=1gb maxmemory=4mb", "cannot write"),
    ],
)
def test_parameters_that_do_not_fit_together_stop_the_start(tmp_path, settings, text):
    assert text in refusal(Lasting(tmp_path, *settings.split()))


@pytest.mark.extended
def test_bad_parameters_change_nothing_while_running(node):
    before = node.client.config_get("*tiering*", "maxmemory")
    for change in (
        "tiering-max-bytes 1mb",
        "tiering-max-bytes -1",
        "maxmemory 0",
        "tiering-dir other",
        "tiering-max-bytes 32mb maxmemory 0",
    ):
        with pytest.raises(redis.ResponseError):
            node.ask(f"CONFIG SET {change}")
    assert node.client.config_get("*tiering*", "maxmemory") == before
    assert tiering(node.client)["capacity_bytes"] > 48 * MB
    node.ask(f"CONFIG SET tiering-max-bytes {(1 << 63) - 1}")
    fill(node.client, range(6000, 9000))
    assert not wrong_values(node.client, range(9000))
