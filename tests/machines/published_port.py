"""Forwards a published port into a container, as Docker Desktop does: the host needs no route to it.

published_port.py LISTENING-DESCRIPTOR ADDRESS PORT     in the container's network namespace
"""

import socket
import sys
from contextlib import suppress
from threading import Thread


def copy(source, target):
    with suppress(OSError):  # either side may reset
        while data := source.recv(65536):
            target.sendall(data)
    with suppress(OSError):
        target.shutdown(socket.SHUT_WR)


def forward(client, address):
    with client, suppress(ConnectionRefusedError), socket.create_connection(address) as server:
        Thread(target=copy, args=(client, server)).start()
        copy(server, client)


if __name__ == "__main__":
    listener = socket.socket(fileno=int(sys.argv[1]))
    while True:
        Thread(target=forward, args=(listener.accept()[0], (sys.argv[2], int(sys.argv[3])))).start()
