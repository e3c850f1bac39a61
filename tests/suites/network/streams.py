"""Downloads and WebSockets that stay in use, and notice a gap, a repetition or their end."""

import abc
import contextlib
import itertools
import socket
import threading
import time
from typing import Self

from harness import TIMEOUT_S, eventually
from messages import BLOCK_BYTES, PAUSE_S, TEXT_BYTES, message, parse_message, text_frame
from nodes import Node


class Stream(contextlib.AbstractContextManager):
    """A request for `path` whose response has begun. `region` is the one that serves it."""

    path: str
    headers = ""
    status = 200

    def __init__(self, node: Node, tenant: str) -> None:
        self.socket = socket.create_connection((node.address, 80), TIMEOUT_S)
        self.reader = self.socket.makefile("rb")
        self.socket.sendall(f"GET {self.path} HTTP/1.1\r\nhost: {tenant}.test\r\n{self.headers}\r\n".encode())
        head = [line.decode().strip() for line in itertools.takewhile(bytes.strip, self.reader)]
        if not head or int(head[0].split()[1]) != self.status:
            self.close()
            raise AssertionError(f"{self.path} of {tenant} at {node.name}: {head}")
        self.region = dict(line.lower().split(": ", 1) for line in head[1:])["x-region"]
        # When the latest message that has arrived was written.
        self.written = 0.0
        self.error: Exception | None = None
        self.thread = threading.Thread(target=self.follow, daemon=True)
        self.thread.start()

    @classmethod
    def open(cls, node: Node, tenant: str) -> Self:
        return eventually(f"{node.name} serves {cls.path} of {tenant}", lambda: cls(node, tenant))

    def __exit__(self, *_: object) -> None:
        with contextlib.suppress(OSError):
            self.socket.shutdown(socket.SHUT_RDWR)
        self.thread.join()
        self.close()

    def close(self) -> None:
        self.reader.close()
        self.socket.close()

    def until_flowing(self) -> None:
        """Waits for a message that is written after this call, so that no buffer can feign progress."""
        since = time.monotonic()
        eventually(f"{self.path} continues", lambda: self.error or self.written > since)
        assert not self.error, f"{self.path} has ended: {self.error!r}"

    def follow(self) -> None:
        try:
            for expected in itertools.count():
                number, written = parse_message(self.next_message(expected))
                assert number == expected, f"message {number} came instead of {expected}"
                self.written = written
        except (OSError, EOFError, ValueError, AssertionError) as error:
            self.error = error

    @abc.abstractmethod
    def next_message(self, number: int) -> bytes:
        """Waits for the message that should have this number."""

    def read(self, length: int) -> bytes:
        data = self.reader.read(length)
        if len(data) < length:
            raise EOFError("the node has closed the connection")
        return data


class Download(Stream):
    path = "/download"

    def next_message(self, number: int) -> bytes:
        return self.read(BLOCK_BYTES)


class WebSocket(Stream):
    path = "/socket"
    headers = "connection: upgrade\r\nupgrade: websocket\r\nsec-websocket-version: 13\r\n"
    headers += "sec-websocket-key: dGhlIHNhbXBsZSBub25jZQ==\r\n"
    status = 101

    def next_message(self, number: int) -> bytes:
        time.sleep(PAUSE_S)
        self.socket.sendall(text_frame(message(number, TEXT_BYTES), is_masked=True))
        return self.read(2 + TEXT_BYTES)[2:]
