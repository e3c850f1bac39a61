"""Certificates that last 60 seconds are renewed under load, while nodes fail and restart."""

import collections
import contextlib
import threading
import time

from harness import RESTRICTED, Case, Fleet, backend, eventually
from harness.clients import serial
from harness.pebble import NameServer, Pebble, acme_settings, domain

HOSTS = ("open.test", "sealed.test")
LIFETIME_S = 60
HANDSHAKES_PER_SECOND_MAX = 10  # for each node and host


class Renewals(Case):
    def test_no_handshake_fails_at_a_running_node(self):
        self.enterContext(backend())
        names = self.enterContext(NameServer(self.directory))
        self.pebble = self.enterContext(Pebble(self.directory, lifetime_s=LIFETIME_S))
        fleet = self.enterContext(Fleet(self.directory, acme_settings(self.pebble.authority())))
        outside = fleet.nodes[-1]
        fleet.start()
        for host in HOSTS:
            names.add(host, outside.address)
        fleet.add_tenant("open")
        fleet.add_tenant("sealed", RESTRICTED)
        for host in HOSTS:
            self.pebble.until_served(fleet.nodes, host)
        started = time.monotonic()

        self.load = self.enterContext(Load(self.pebble.roots))
        for node in fleet.nodes:
            self.load.add(node)
        self.until_renewed("all nodes", fleet.nodes)

        orderer = domain(outside, "sealed.test")["orderer"]
        (lost,) = (node for node in fleet.nodes if node.name == orderer)
        survivors = [node for node in fleet.nodes if node is not lost]
        # A forwarded handshake ends at the receiving node, so none may be under way there. The load resumes before
        # the others can notice the loss.
        self.load.stop()
        lost.kill()
        for node in survivors:
            self.load.add(node)
        self.until_renewed(f"without {orderer}", survivors)

        self.load.stop()
        for node in survivors:
            node.stop()
        # The lost node comes last, because its own certificates may have expired.
        for node in *survivors, lost:
            node.start()
            node.until_ready()
            self.load.add(node)
        self.until_renewed("after the restart", fleet.nodes)

        self.load.stop()
        elapsed_s = time.monotonic() - started
        certificates = len(set().union(*self.load.serials.values()))
        print(f"{elapsed_s:.0f} s, {certificates} certificates, {self.pebble.orders()} orders, {self.load}")
        self.assertEqual(self.load.failures[:10], [])
        # Orders can be lost with the killed node, and at the restart.
        self.assertLessEqual(self.pebble.orders(), certificates + 2 * len(HOSTS))

    def until_renewed(self, phase, nodes):
        """Waits until the load has seen, for each node and host, a certificate that is issued after this call."""
        earlier = self.pebble.serials()
        seen = [self.load.serials[node.name, host] for node in nodes for host in HOSTS]
        try:
            eventually(f"all certificates are renewed ({phase})", lambda: all(serials - earlier for serials in seen))
        finally:
            print(f"{phase}: {self.load} so far", *self.load.failures[-1:])


class Load(contextlib.AbstractContextManager):
    """Full handshakes with verification, which are never retried."""

    def __init__(self, roots):
        self.roots = roots
        self.stopping = threading.Event()
        self.threads = []
        self.serials = collections.defaultdict(set)
        self.durations_s = []
        self.failures = []

    def __exit__(self, *_):
        self.stop()

    def __str__(self):
        return f"{len(self.durations_s)} handshakes (slowest {max(self.durations_s):.2f} s), {len(self.failures)} failed"

    def add(self, node):
        for host in HOSTS:
            self.threads.append(threading.Thread(target=self.repeat, args=(node, host)))
            self.threads[-1].start()

    def stop(self):
        self.stopping.set()
        while self.threads:
            self.threads.pop().join()
        self.stopping.clear()

    def repeat(self, node, host):
        while not self.stopping.is_set():
            started = time.monotonic()
            try:
                self.serials[node.name, host].add(int(serial(node.address, host, self.roots), 16))
            except OSError as error:
                self.failures.append(f"{time.strftime('%T')} {host} at {node.name}: {error}")
            self.durations_s.append(time.monotonic() - started)
            self.stopping.wait(1 / HANDSHAKES_PER_SECOND_MAX)
