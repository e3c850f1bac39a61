"""Pebble, the test CA of Let's Encrypt, its name server, and what nodes report about certificates."""

import json
import re
from typing import Any
from urllib.request import urlopen

from .clients import serial, trusting
from .keys import self_signed
from .node import Node
from .processes import TIMEOUT_S, Process, eventually

DAY_S = 86_400


class Pebble(Process):
    """A CA that validates challenges on ports 80 and 443. With each start it has a new root, and has forgotten everything."""

    def __init__(self, directory, port=14000, lifetime_s=90 * DAY_S, reuses_authorizations=False, **settings):
        home = directory / f"pebble-{port}"
        self.port = port
        self.url = f"https://127.0.0.1:{port}/dir"
        self.roots = home / "roots.pem"
        self.api_certificate, key = self_signed(home, "api", "IP:127.0.0.1")
        defaults = {
            "listenAddress": f"127.0.0.1:{port}",
            "managementListenAddress": f"127.0.0.1:{port + 1000}",
            "certificate": str(self.api_certificate),
            "privateKey": str(key),
            "httpPort": 80,
            "tlsPort": 443,
            "keyAlgorithm": "ecdsa",
            "retryAfter": {"authz": 1, "order": 1},
            "profiles": {"default": {"validityPeriod": lifetime_s}},
        }
        (home / "config.json").write_text(json.dumps({"pebble": defaults | settings}))
        super().__init__(
            home / "pebble.log",
            *("pebble", "-strict", "-config", home / "config.json", "-dnsserver", "127.0.0.1:53"),
            PEBBLE_VA_NOSLEEP="1",
            PEBBLE_AUTHZREUSE="100" if reuses_authorizations else "0",
        )

    def start(self):
        super().start()
        self.roots.write_bytes(self.until("Pebble has a root", lambda: self.manage("/roots/0")))
        self.until_listening("127.0.0.1", self.port)

    def authority(self, *keys):
        """Returns an entry of `acme.authorities`."""
        return "{ " + ", ".join([f'directory = "{self.url}"', f'ca = "{self.api_certificate}"', *keys]) + " }"

    def until_served(self, nodes, host, replacing=None):
        """Waits until all nodes present the same valid certificate of this CA, and returns its serial number."""

        def common_serial():
            serials = {serial(node.address, host, self.roots) for node in nodes}
            assert len(serials) == 1 and replacing not in serials, serials
            return serials.pop()

        return eventually(f"{host} has a new certificate", common_serial)

    def orders(self):
        return self.count("Added order")

    def serials(self):
        return {int(digits, 16) for digits in re.findall(r"Issued certificate serial (\w+)", self.log.read_text())}

    def validations(self):
        return self.count("set VALID by completed challenge")

    def http_validations(self, host):
        return self.count(f"validate w/ HTTP: http://{host}")

    def count(self, pattern):
        return len(re.findall(pattern, self.log.read_text()))

    def status(self, serial_number):
        return json.loads(self.manage(f"/cert-status-by-serial/{serial_number}"))["Status"]

    def manage(self, path):
        context = trusting(self.api_certificate.read_text())
        with urlopen(f"https://127.0.0.1:{self.port + 1000}{path}", context=context, timeout=TIMEOUT_S) as response:
            return response.read()


class NameServer(Process):
    """The resolver of the network, for nodes, clients and Pebble."""

    def __init__(self, directory):
        super().__init__(
            directory / "dns.txt",
            *("pebble-challtestsrv", "-dnsserver=127.0.0.1:53", "-management=127.0.0.1:8055"),
            *("-defaultIPv4=", "-defaultIPv6=", "-http01=", "-https01=", "-tlsalpn01=", "-doh="),
        )

    def start(self):
        super().start()
        for port in 53, 8055:
            self.until_listening("127.0.0.1", port)

    def add(self, host, address):
        urlopen("http://127.0.0.1:8055/add-a", json.dumps({"host": host, "addresses": [address]}).encode(), TIMEOUT_S).close()

    def replace_text(self, name: str, value: str) -> None:
        for call in "clear-txt", "set-txt":
            urlopen(f"http://127.0.0.1:8055/{call}", json.dumps({"host": f"{name}.", "value": value}).encode(), TIMEOUT_S).close()


def acme_settings(*authorities):
    return f'acme.email = "ops@example.com"\nacme.authorities = [{", ".join(authorities)}]'


def domain(node, host, state="valid"):
    """Waits until the node reports this state for a host, and returns the entry."""

    def entry():
        entries = [entry for entry in json.loads(node.get("/v1/domains"))["domains"] if entry["host"] == host]
        assert [entry["state"] for entry in entries] == [state], entries
        return entries[0]

    return eventually(f"{host} is {state} at {node.name}", entry)


def certificate_file(node, host):
    return node.home / f"data/acme/certificates/{host}.pem"


def until_cause(node: Node, host: str, code: str) -> tuple[str, int | None]:
    """Waits for an error with this code, and returns who must act and the CA's status."""

    def cause() -> dict[str, Any]:
        entries = [entry for entry in json.loads(node.get("/v1/domains"))["domains"] if entry["host"] == host]
        assert [entry.get("cause", {}).get("code") for entry in entries] == [code], entries
        return entries[0]["cause"]

    found = eventually(f"{host} has the error {code}", cause)
    return found["actor"], found["ca_status"]
