"""Clients that never repeat a request. Half of them keep their connections."""

import collections
import contextlib
import select
import threading
import time
from http.client import HTTPConnection, HTTPException

from guided import HOST

CLIENTS = 8
PAUSE_S = 0.2
TIMEOUT_S = 5


class Visitors(contextlib.AbstractContextManager["Visitors"]):
    """Sends POSTs during its context, which fails if they fail for longer than `outage_s_max`."""

    def __init__(self, title: str, address: str, outage_s_max: float = 0) -> None:
        self.title = title
        self.address = address
        self.outage_s_max = outage_s_max
        self.served: list[float] = []
        self.failed: list[tuple[float, str]] = []
        self.began = time.monotonic()
        self.stopped = threading.Event()
        self.clients = [threading.Thread(target=self.visit, args=(number % 2 == 0,)) for number in range(CLIENTS)]
        for client in self.clients:
            client.start()

    def __exit__(self, *_: object) -> None:
        self.stopped.set()
        for client in self.clients:
            client.join()
        times = sorted(at - self.began for at, _ in self.failed)
        figures = f"{self.title}: {len(times)} of {len(times) + len(self.served)} requests failed in {time.monotonic() - self.began:.0f} s"
        if times:
            figures += f", between second {times[0]:.0f} and {times[-1]:.0f}: {dict(collections.Counter(why for _, why in self.failed))}"
        print(figures)
        assert self.served and (not times or times[-1] - times[0] < self.outage_s_max), figures

    def is_steady(self, seconds: float) -> bool:
        """Returns whether all requests that have begun during this time have been served, as far as they can have timed out."""
        last_failure = max((at for at, _ in self.failed), default=self.began)
        return time.monotonic() - last_failure > seconds + TIMEOUT_S

    def visit(self, keeps_connection: bool) -> None:
        with contextlib.closing(HTTPConnection(self.address, timeout=TIMEOUT_S)) as connection:
            while not self.stopped.wait(PAUSE_S):
                # Like any client, it does not use a connection that it has seen closed.
                if connection.sock and (not keeps_connection or select.select([connection.sock], [], [], 0)[0]):
                    connection.close()
                began = time.monotonic()
                if failure := exchange(connection):
                    self.failed.append((began, failure))
                else:
                    self.served.append(began)


def exchange(connection: HTTPConnection) -> str | None:
    """Returns why a request has failed, if it has."""
    try:
        connection.request("POST", "/", b"{}", {"host": HOST})
        response = connection.getresponse()
        response.read()
    except (OSError, HTTPException) as error:
        connection.close()
        return type(error).__name__
    return None if response.status == 200 else f"{response.status} {response.getheader('proxy-status')}"
