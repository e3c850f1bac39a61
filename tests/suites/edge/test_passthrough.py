"""Real clients at a node that may not decrypt their connections."""

import contextlib
import hashlib
import json
import select
import socket
import socketserver
import ssl
import threading

from harness import ANYWHERE, RESTRICTED, Case, Fleet, Process, backend, eventually, run, self_signed
from harness.clients import CLIENT, chromium, curl
from harness.residue import assert_only_inside

FORWARDED = 'graticule_passthrough_connections_total{role="forwarding"}'
RELAY = "127.0.0.50"
KEY_SHARE = 51
ENCRYPTED_CLIENT_HELLO = 0xFE0D
X25519_MLKEM768 = 0x11EC


class Passthrough(Case):
    @classmethod
    def setUpClass(cls):
        super().setUpClass()
        settings = 'ingress.certificates = "tls"\ningress.tcp = ["{address}:5432"]'
        fleet = cls.enterClassContext(Fleet(cls.directory, settings, ["eu-central", "us-east"]))
        cls.inside, cls.outside = fleet.nodes
        (cls.outside.home / "tls").mkdir()
        cls.roots, cls.key = self_signed(cls.inside.home / "tls", "sealed", "DNS:sealed.test,DNS:partners.test")
        cls.enterClassContext(backend())
        fleet.add_tenant("sealed", RESTRICTED)

        cls.partner = self_signed(cls.directory, "partner")
        (fleet.documents / "partner.pem").write_text(cls.partner[0].read_text())
        fleet.add_tenant("partners", f'{RESTRICTED}\naccess = "consumers"\nconsumers.partner.ca = "partner.pem"')

        cls.own_roots, key = self_signed(cls.directory, "own.test")
        tls = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
        tls.load_cert_chain(cls.own_roots, key)
        cls.enterClassContext(backend(3443, tls))
        fleet.add_tenant("own", f'mode = "tls"\n{RESTRICTED}', backend="127.0.0.1:3443")

        fleet.add_tenant("database", f'mode = "tcp"\n{ANYWHERE}', "port = 5432", "127.0.0.1:5433")
        cls.database_roots, key = self_signed(cls.directory, "database.test")
        cls.enterClassContext(postgresql(cls.directory, cls.database_roots, key)).until_listening("127.0.0.1", 5433)
        fleet.start()
        eventually("connections are forwarded", lambda: curl(cls.outside.address, "https://sealed.test/", cls.roots)[0] == 200)

    def test_backend_sees_the_address_of_curl(self):
        before = self.outside.metric(FORWARDED)
        for protocol in "--http1.1", "--http2":
            for version in "1.2", "1.3":
                status, body = curl(self.outside.address, "https://sealed.test/", self.roots, protocol, "--tls-max", version)
                self.assertEqual(status, 200, body)
                self.assertEqual(json.loads(body)["x-forwarded-for"], CLIENT)
        eventually("the connections are counted", lambda: self.outside.metric(FORWARDED) >= before + 4)

    def test_chromium_connects_with_post_quantum_hello_and_grease_ech(self):
        with relay(self.outside.address) as hellos:
            self.assertEqual(chromium(RELAY, "https://sealed.test/", self.roots)["x-forwarded-for"], CLIENT)
        extensions = hello_extensions(hellos[0])
        self.assertIn(ENCRYPTED_CLIENT_HELLO, extensions)
        self.assertIn(X25519_MLKEM768, tagged_values(extensions[KEY_SHARE][2:]))

    def test_hello_retry_request_crosses_the_tunnel(self):
        # OpenSSL sends a key share only for the first group, which nodes do not support.
        output = self.s_client("-servername", "sealed.test", "-tls1_3", "-groups", "X448:P-256", "-msg")
        self.assertEqual(output.count(", ClientHello"), 2)
        self.assertIn("HTTP/1.1 200", output)

    def test_server_name_matches_in_any_case(self):
        self.assertIn("HTTP/1.1 200", self.s_client("-servername", "SEALED.Test"))

    def test_hello_may_be_larger_than_a_record(self):
        protocols = ",".join(["x" * 200] * 100 + ["http/1.1"])
        self.assertIn("HTTP/1.1 200", self.s_client("-servername", "sealed.test", "-alpn", protocols))

    def test_client_certificate_is_checked_inside(self):
        stranger = self_signed(self.directory, "stranger")
        with relay(self.outside.address, record_bytes=20):
            for address in self.outside.address, RELAY:
                request = (address, "https://partners.test/", self.roots)
                self.assertEqual(curl(*request, "--cert", self.partner[0], "--key", self.partner[1])[0], 200)
                self.assertEqual(curl(*request, "--cert", stranger[0], "--key", stranger[1])[0], 401)
                self.assertEqual(curl(*request)[0], 401)

    def test_outside_node_has_neither_key_nor_request(self):
        assert_only_inside([self.inside], self.outside, "sealed.test", self.key, self.roots)

    def test_backend_terminates_tls(self):
        for node in self.inside, self.outside:
            self.assertEqual(curl(node.address, "https://own.test/", self.own_roots)[0], 200)

    def test_psql_copies_rows_both_ways(self):
        eventually("PostgreSQL is ready", lambda: run("pg_isready", "-h", "127.0.0.1", "-p", "5433", "-U", "edge"))
        rows = "".join(f"{number}\t{hashlib.sha256(b'%d' % number).hexdigest()}\n" for number in range(20_000))
        script = f"create temp table t (n int, x text);\ncopy t from stdin;\n{rows}\\.\ncopy (table t order by n) to stdout;"
        for node in self.inside, self.outside:
            for mode in "disable", "verify-full":
                server = f"host=database.test hostaddr={node.address} user=edge dbname=postgres sslmode={mode}"
                output = run("psql", "--quiet", "--set=ON_ERROR_STOP=1", server, stdin=script, PGSSLROOTCERT=self.database_roots)
                self.assertTrue(output == rows, f"{server}: got {len(output)} of {len(rows)} bytes")

    def s_client(self, *options):
        return run(
            *("openssl", "s_client", "-connect", f"{self.outside.address}:443", "-quiet"),
            *("-CAfile", self.roots, "-verify_return_error", *options),
            stdin="GET / HTTP/1.1\r\nhost: sealed.test\r\nconnection: close\r\n\r\n",
        )


def postgresql(directory, certificate, key):
    # PostgreSQL does not run as root, which the tests are in their namespace.
    unprivileged = ("unshare", "--map-user=65534", "--map-group=65534")
    data = directory / "postgresql"
    run(*unprivileged, "initdb", "--no-sync", "--auth=trust", "--username=edge", data)
    return Process(
        directory / "postgresql.log",
        *(*unprivileged, "postgres", "-D", data, "-h", "127.0.0.1", "-p", "5433", "-k", "", "--fsync=off"),
        *("--dynamic_shared_memory_type=mmap", "--ssl=on", f"--ssl_cert_file={certificate}", f"--ssl_key_file={key}"),
    )


@contextlib.contextmanager
def relay(address, record_bytes=16_384):
    """Forwards RELAY:443 to `address` from CLIENT. Splits each ClientHello into records, and adds it to the yielded list."""
    hellos = []

    def forward(client, *_):
        with contextlib.suppress(ConnectionError), socket.create_connection((address, 443), source_address=(CLIENT, 0)) as node:
            header = client.recv(5, socket.MSG_WAITALL)
            if not header:
                return
            hello = client.recv(int.from_bytes(header[3:]), socket.MSG_WAITALL)
            hellos.append(hello)
            for start in range(0, len(hello), record_bytes):
                fragment = hello[start : start + record_bytes]
                node.sendall(header[:3] + len(fragment).to_bytes(2) + fragment)
            while True:
                for source in select.select([client, node], [], [])[0]:
                    if not (data := source.recv(65_536)):
                        return
                    (node if source is client else client).sendall(data)

    with RelayServer((RELAY, 443), forward) as server:
        threading.Thread(target=server.serve_forever, daemon=True).start()
        try:
            yield hellos
        finally:
            server.shutdown()


class RelayServer(socketserver.ThreadingTCPServer):
    allow_reuse_address = True
    daemon_threads = True


def hello_extensions(hello):
    # After header, version and random come session id, cipher suites and compression methods, each with its length.
    offset = 38
    for width in 1, 2, 1:
        offset += width + int.from_bytes(hello[offset : offset + width])
    return tagged_values(hello[offset + 2 :])


def tagged_values(data):
    """Parses a sequence of values that each begin with two bytes of type and two of length."""
    values = {}
    while data:
        end = 4 + int.from_bytes(data[2:4])
        values[int.from_bytes(data[:2])] = data[4:end]
        data = data[end:]
    return values
