"""A RESP2 client that takes commands as lines, and never reconnects."""

from client.resp import ReplyParser, encode_command


class Connection:
    def __init__(self, socket):
        self.socket, self._parser, self._replies = socket, ReplyParser(), []

    def send(self, *lines):
        self.socket.sendall(b"".join(encode_command(*line.split()) for line in lines))

    def read(self):
        while not self._replies:
            data = self.socket.recv(1 << 16)
            assert data, "the connection was closed"
            self._replies = self._parser.feed(data)
        return self._replies.pop(0)

    def __call__(self, *lines):
        self.send(*lines)
        return [self.read() for _ in lines][-1]

    def until_pong(self, *lines):
        self.send(*lines, "PING end")
        heard = []
        while (reply := self.read()) not in (b"end", [b"pong", b"end"]):
            heard.append(reply)
        return heard
