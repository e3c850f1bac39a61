"""A relay that asks a server to close each connection after one response, and announces that to the client."""

import contextlib
import socket
import socketserver
import threading
from collections.abc import Iterator


@contextlib.contextmanager
def single_use_connections(port: int, server_port: int) -> Iterator[None]:
    class Handler(socketserver.StreamRequestHandler):
        rbufsize = 0

        def handle(self) -> None:
            with socket.create_connection(("127.0.0.1", server_port)) as server:
                server.sendall(self.rfile.readline() + b"Connection: close\r\n")
                threading.Thread(target=copy, args=(self.connection, server), daemon=True).start()
                # llama.cpp does not announce it in every stream.
                if status := server.makefile("rb", buffering=0).readline():
                    self.connection.sendall(status + b"Connection: close\r\n")
                copy(server, self.connection)

    with socketserver.ThreadingTCPServer(("127.0.0.1", port), Handler) as relay:
        relay.daemon_threads = True
        threading.Thread(target=relay.serve_forever, daemon=True).start()
        try:
            yield
        finally:
            relay.shutdown()


def copy(source: socket.socket, destination: socket.socket) -> None:
    with contextlib.suppress(OSError):
        while data := source.recv(65536):
            destination.sendall(data)
        destination.shutdown(socket.SHUT_WR)
