"""No POST reaches backends twice, and no client is told that an executed one was not tried, whatever fails."""

import contextlib
import itertools
import signal
import time
from collections.abc import Iterator

from case import NetworkCase
from harness import eventually
from nodes import Node
from payments import Clients

PAYMENTS = 10_000
CLIENTS = 150
FAULT_S = 2
FAULTS_MAX = 60


class Payments(NetworkCase):
    def test_no_payment_arrives_twice(self) -> None:
        self.fleet = self.new_fleet(["eu-1", "eu-2", "us-1"]).start()
        arrivals = self.fleet.backends.payments
        faults = [self.cut_responses, self.kill, self.cut_link, self.stall, self.cut_requests, self.isolate]
        with Clients(self.fleet["us-1"], "only-eu", CLIENTS) as clients:
            for turn in itertools.count():
                if turn >= len(faults) and len(arrivals) >= PAYMENTS and self.has_lost_a_response(clients):
                    break
                self.assertLess(turn, FAULTS_MAX, f"only {len(arrivals)} payments have arrived, or no fault has hit one")
                node = self.next_serving_node()
                with faults[turn % len(faults)](node):
                    time.sleep(FAULT_S)
                self.fleet["us-1"].until("the node is usable", lambda node=node: self.is_usable(node))
        # What a tunnel still holds arrives before a later request does.
        self.fleet.until_all_served()

        print(f"{len(arrivals)} payments arrived during {turn} faults; clients got {clients.outcomes()} ", end="")
        clients.assert_at_most_once(arrivals)
        self.assertEqual(len({arrival.caller for arrival in arrivals}), 2, "both nodes must have served")

    def has_lost_a_response(self, clients: Clients) -> bool:
        """Whether a fault has hit a payment between its execution and its response."""
        responses = (clients.responses.get(arrival.path) for arrival in self.fleet.backends.payments)
        return any(response and response.status != 200 for response in responses)

    def next_serving_node(self) -> Node:
        """Returns a node that has payments in flight."""
        arrivals = self.fleet.backends.payments
        wanted = len(arrivals) + 2 * CLIENTS
        eventually("payments arrive", lambda: len(arrivals) >= wanted)
        return next(node for node in self.fleet if node.address == arrivals[-1].caller)

    def is_usable(self, node: Node) -> bool:
        return self.fleet["us-1"].tunnel(node.name).get("condition") == "usable"

    @contextlib.contextmanager
    def dropping(self, *directions: tuple[str, str]) -> Iterator[None]:
        for source, target in directions:
            self.fleet.network.drop(source, target)
        yield
        self.fleet.network.repair()

    def cut_responses(self, node: Node) -> contextlib.AbstractContextManager[None]:
        return self.dropping((node.name, "us-1"))

    def cut_requests(self, node: Node) -> contextlib.AbstractContextManager[None]:
        return self.dropping(("us-1", node.name))

    def cut_link(self, node: Node) -> contextlib.AbstractContextManager[None]:
        return self.dropping((node.name, "us-1"), ("us-1", node.name))

    def isolate(self, node: Node) -> contextlib.AbstractContextManager[None]:
        """The node gets requests, and no detour carries its responses."""
        return self.dropping(*((node.name, other.name) for other in self.fleet if other is not node))

    @contextlib.contextmanager
    def kill(self, node: Node) -> Iterator[None]:
        """The next process of the node knows nothing of what this one has executed."""
        node.kill()
        node.start()
        yield
        node.until_ready()

    @contextlib.contextmanager
    def stall(self, node: Node) -> Iterator[None]:
        node.child.send_signal(signal.SIGSTOP)
        yield
        node.child.send_signal(signal.SIGCONT)
