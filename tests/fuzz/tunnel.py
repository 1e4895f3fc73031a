"""The frames that arrive at either end of a tunnel, damaged and in pieces."""

from __future__ import annotations

import os
import random
import socket
import struct
import zlib
from collections import Counter

from node.engine.sockets.channels import close_channel
from node.engine.sockets.pump import Pump
from node.engine.sockets.tunnels import Tunnel as TunnelEnd
from tests.fuzz.blocks import cut
from tests.fuzz.target import Alone, Finding, Target, must

OPEN, ACCEPT, DATA, CREDIT, END, CLOSE, LEFT, CLOCK, ASK, ANSWER = range(1, 11)
HEADER = struct.Struct("<BBHI")
WINDOW_BYTES = 256 * 1024
TURNS_MAX = 10_000
ASKED_CHANNELS = 3
REQUESTS = (b"PING\r\n", b"QUIT\r\n", b"GET large\r\n", b"*2\r\n$4\r\nECHO\r\n$90000\r\n", b"*x\r\n", b"P")


def frame(kind: int, number: int = 0, value: int = 0, *, flag: int = 0) -> bytes:
    return HEADER.pack(kind, flag, number, value)


def _late(chance: random.Random, number: int) -> bytes:
    """A request with an old clock, and mostly the router's answer."""
    request = chance.choice(REQUESTS)
    frames = [frame(CLOCK, 0, 10**9), frame(CLOCK), frame(DATA, number, len(request)), request]
    frames += [frame(LEFT, chance.randrange(ASKED_CHANNELS + 1)) for _ in range(chance.randrange(3))]
    return b"".join(frames) + (frame(ANSWER) if chance.random() < 0.8 else b"")


class Tunnel(Target):
    """The first byte says who gets the frames: a node, or a router. Each channel leads to a session.

    That end answers with valid frames, comes to rest, and keeps nothing when the tunnel has ended.
    """

    name = "tunnel"
    words = (
        *(frame(kind, number) for kind in (OPEN, ACCEPT, END, CLOSE, LEFT) for number in (0, 1, 65_535)),
        *(
            frame(kind, 0, value)
            for kind in (DATA, CREDIT, CLOCK, ASK, ANSWER)
            for value in (1, 65_536, 2**32 - 1)
        ),
        *(frame(DATA, 0, len(request)) + request for request in REQUESTS),
    )

    def __init__(self) -> None:
        self._ours = Alone()
        self._ours.connect().feed(b"SETRANGE large 100000 x\r\n")
        self._pump = Pump(self._ours.engine)
        self._unanswered: set[int] = set()

    def generate(self, chance: random.Random) -> bytes:
        router = chance.random() < 0.3
        frames, opened = [b"r" if router else b"n"], set()
        for _ in range(1 + chance.randrange(12)):
            number = chance.randrange(ASKED_CHANNELS)
            if number not in opened:
                opened.add(number)
                flag = chance.random() < 0.1
                frames.append(frame(ACCEPT, number) if router else frame(OPEN, number, 1, flag=flag))
                continue
            if chance.random() < 0.15:
                frames.append(frame(ASK, 0, chance.getrandbits(32)) if router else _late(chance, number))
                continue
            request = chance.choice(REQUESTS) * chance.choice((1, 1, 4))
            choices = frame(DATA, number, len(request)) + request, frame(CREDIT, number, 7)
            frames += chance.choices((*choices, frame(END, number), frame(CLOSE, number)), (12, 1, 1, 1))
        return b"".join(frames)

    def run(self, data: bytes) -> None:
        peer, sock = socket.socketpair()
        with peer:
            peer.setblocking(False)
            sock.setblocking(False)
            end = self._begin(sock.detach(), router=data[:1] == b"r")
            answers = bytearray()
            for piece in cut(data[1:], zlib.crc32(data)):
                try:
                    peer.sendall(piece)
                except BrokenPipeError, ConnectionResetError:
                    break
                answers += self._settle(peer)
        self._settle(None)
        _check(answers, credited=b"%c" % CREDIT in data)
        left = (end.channel_count, self._pump.tunnels.count, len(self._pump.sessions))
        must(left == (0, 0, 0), f"channels, tunnels and sessions that are left: {left}")
        must(not self._ours.errors, self._ours.errors)

    def _begin(self, fd: int, *, router: bool) -> TunnelEnd:
        pump = self._pump
        if router:
            end = pump.tunnels.adopt(pump, fd, 2)
            end.has_left = lambda session: session.id % 2 == 0
            end.note_cut()
            for _ in range(ASKED_CHANNELS):
                channel = end.open(1, os.open(os.devnull, os.O_RDONLY), False)
                assert channel is not None
                self._unanswered.add(channel)
            end.on_answer = self._answer
            end.on_close = self._refuse_all
        else:
            pump.adopt(fd, session := self._ours.connect())
            end = pump.tunnels.take_over(pump, session)
            end.on_open = lambda fd, secure: not secure and self._serve(fd)
        return end

    def _answer(self, fd: int, accepted: bool) -> None:
        self._unanswered.remove(fd)
        if accepted:
            self._serve(fd)
        else:
            close_channel(fd)

    def _refuse_all(self, _reason: str) -> None:
        for fd in list(self._unanswered):
            self._answer(fd, False)

    def _serve(self, fd: int) -> bool:
        self._pump.adopt(fd, self._ours.connect())
        return True

    def _settle(self, peer: socket.socket | None) -> bytes:
        """Runs turns until nothing happens any more. Returns what `peer` has received."""
        received = b""
        for _ in range(TURNS_MAX):
            busy = self._pump.run(0, 0)
            try:
                piece = peer.recv(1 << 20) if peer else b""
            except BlockingIOError, ConnectionResetError:
                piece = b""
            if not busy and not piece:
                return received
            received += piece
        raise Finding("the pump never rests")


def _check(answers: bytearray, *, credited: bool) -> None:
    """The frames are well-formed and within the window. The end of the tunnel may cut off the last one."""
    at, sent_bytes = 0, Counter[int]()
    while at + HEADER.size <= len(answers):
        kind, _, number, value = HEADER.unpack_from(answers, at)
        must(OPEN <= kind <= ANSWER, f"a frame of kind {kind}")
        at += HEADER.size
        if kind == DATA:
            at += value
            sent_bytes[number] += value
            must(0 < value <= 65_536, f"a frame of {value} bytes")
            must(credited or sent_bytes[number] <= WINDOW_BYTES, "more data than credit")
        elif kind == CLOSE:
            sent_bytes[number] = 0
