"""A node that is sent to the wrong port answers with an error and keeps its data, whatever it finds there."""

import socket
import socketserver
import struct
import threading
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager
from pathlib import Path

import pytest

from client.ports import free_port
from gossip.messages import Ack, Codec, Envelope, MeetAnswer, MemberRecord, Message, Meta, Vitals
from tests.cluster.local import process, raw
from tests.cluster.raw_requests import answers, founded, words
from tests.support.waiting import wait_until

pytestmark = pytest.mark.slow

ID = "ab" * 20
RECORD = MemberRecord("alive", ID, 1, Meta("127.0.0.1", 0, 0, "node", "", "", 0, ""), -1)


def frame(message: Message) -> bytes:
    data = Codec(ID).encode(Envelope(ID, Vitals(1, -1, 0, 0), message), frame=True)
    return len(data).to_bytes(4, "big") + data


ANSWERS = {
    "http": b"HTTP/1.1 400 Bad Request\r\nConnection: close\r\n\r\n",
    "redis bus": b"RCmb\x00\x00\x08\xd0\x00\x01" + bytes(2246),
    "redis": b"-ERR unknown command \xff\r\n",
    "tls alert": b"\x15\x03\x01\x00\x02\x02\x46",
    "closes, as a member with another key": b"",
    "resets": None,
    "half a frame": b"\x00\x00\x01\x00abc",
    "no message": b"\x00\x00\x00\x03\xc1\xc1\xc1",
    "another message": frame(Ack(1)),
    "unknown verdict": frame(MeetAnswer("perhaps", "", RECORD)),
    "endless slots": b"$60\r\na b c d e f g h 20000-99999999999999999 1-x\n\r\n",
}


@contextmanager
def stranger(answer: bytes | None) -> Iterator[tuple[int, threading.Semaphore]]:
    """A server with one answer (None: a reset); its port, and a count of the answers."""
    answered = threading.Semaphore(0)

    class Handler(socketserver.BaseRequestHandler):
        def handle(self) -> None:
            self.request.settimeout(30)
            self.request.recv(65536)
            if answer is None:
                self.request.setsockopt(socket.SOL_SOCKET, socket.SO_LINGER, struct.pack("ii", 1, 0))
                self.request.close()
            else:
                self.request.sendall(answer)
            answered.release()

    with socketserver.TCPServer(("127.0.0.1", 0), Handler) as server:
        threading.Thread(target=server.serve_forever, args=(0.005,)).start()
        try:
            yield server.server_address[1], answered
        finally:
            server.shutdown()


@pytest.mark.extended
def test_no_answer_ends_a_member(tmp_path: Path) -> None:
    port, log = free_port(), tmp_path / "log"
    with ExitStack() as stack:
        strangers = [stack.enter_context(stranger(answer)) for answer in ANSWERS.values()]
        seeds = ",".join(f"127.0.0.1:{other}@{other}" for other, _ in strangers)
        stack.enter_context(process(*words(port, tmp_path, "--join", seeds), log=log))
        founded(port, log, "k")
        for name, (other, joined) in zip(ANSWERS, strangers, strict=True):
            assert joined.acquire(timeout=30), name
            meet = f"CLUSTER MEET 127.0.0.1 {other} {other}"
            met, migrated, kept = raw(port, meet, f"MIGRATE 127.0.0.1 {other} k 0 1000 COPY", "GETDEL k")
            assert met.startswith(f"-ERR not applied: meeting 127.0.0.1:{other}"), name
            assert (migrated[0], kept) == ("-", "mine"), name
            assert raw(port, meet, "SET k mine") == [met, "+OK"], name  # without keys it asks for slots first
    assert "Traceback" not in log.read_text()


def test_no_answer_ends_a_replica(tmp_path: Path) -> None:
    port, log = free_port(), tmp_path / "log"
    with process("node", "--port", str(port), "--dir", str(tmp_path), log=log):
        wait_until(lambda: answers(port), describe=log.read_text)
        assert raw(port, "SET k mine") == ["+OK"]
        for name, answer in ANSWERS.items():
            with stranger(answer) as (other, answered):
                assert raw(port, f"REPLICAOF 127.0.0.1 {other}") == ["+OK"]
                assert answered.acquire(timeout=30), name
                assert answered.acquire(timeout=30), name  # it has read the first answer and tries again
                assert raw(port, "REPLICAOF NO ONE", "GET k") == ["+OK", "mine"], name
    assert "Traceback" not in log.read_text()
