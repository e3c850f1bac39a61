"""Clients that send payments, and the check that none was executed twice."""

import contextlib
import http.client
import itertools
import random
import threading
from collections import Counter
from collections.abc import Iterable

from backends import Arrival
from harness import TIMEOUT_S
from nodes import Node, Response, read_response

# Random pauses keep clients that a fault has released together from staying in step.
PAUSE_S_MAX = 0.2
# Only these refusals admit that a backend may have executed the request.
UNCERTAIN = {"tunnel-lost", "tunnel-timeout", "backend-failed", "backend-timeout"}


class Clients(contextlib.AbstractContextManager):
    """Send numbered payments until the context ends, and never repeat one."""

    def __init__(self, edge: Node, tenant: str, count: int) -> None:
        self.edge = edge
        self.tenant = tenant
        self.numbers = itertools.count()
        self.responses: dict[str, Response] = {}
        self.errors: list[str] = []
        self.over = threading.Event()
        self.threads = [threading.Thread(target=self.pay, daemon=True) for _ in range(count)]
        for thread in self.threads:
            thread.start()

    def __exit__(self, *_: object) -> None:
        self.over.set()
        for thread in self.threads:
            thread.join()

    def outcomes(self) -> Counter[str]:
        return Counter(response.outcome for response in list(self.responses.values()))

    def assert_at_most_once(self, arrivals: Iterable[Arrival]) -> None:
        """Also checks that every response tells the truth about its payment."""
        assert not self.errors, self.errors
        counts = Counter(arrival.path for arrival in arrivals)
        twice = [path for path, count in counts.items() if count > 1]
        assert not twice, f"these have arrived twice, among others: {twice[:10]}"
        for path, response in self.responses.items():
            if response.outcome in UNCERTAIN:
                assert "retry-after" not in response.headers, f"{path} got {response.outcome} with Retry-After"
            else:
                assert counts[path] == (response.status == 200), (
                    f"{path} got {response.outcome}, and arrived {counts[path]} times"
                )

    def pay(self) -> None:
        with contextlib.closing(http.client.HTTPConnection(self.edge.address, timeout=TIMEOUT_S)) as connection:
            while not self.over.wait(random.uniform(0, PAUSE_S_MAX)):
                path = f"/pay/{self.edge.name}/{self.tenant}/{next(self.numbers)}"
                try:
                    connection.request("POST", path, b"amount=5", {"host": f"{self.tenant}.test"})
                    response = self.responses[path] = read_response(connection)
                except OSError as error:
                    # A node can be killed between the head and the body of a response, which must then look incomplete.
                    if isinstance(error.__cause__, http.client.IncompleteRead):
                        connection.close()
                        continue
                    self.errors.append(f"{path}: {error!r}")
                    return
                # The edge may close the connection after a refusal, if it has not read the body.
                if response.status != 200:
                    connection.close()
