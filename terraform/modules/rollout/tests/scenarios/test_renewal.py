"""A rollout brings back a fleet whose certificates have expired."""

import time

from harness import Scenario

AUTHORITY = """
[ca]
default_ca = test
[test]
database = index
new_certs_dir = .
rand_serial = yes
unique_subject = no
default_md = default
copy_extensions = copy
policy = policy
[policy]
commonName = supplied
"""


class Renewal(Scenario):
    def shorten(self, name, end):
        """Replaces the certificate of a node by one that expires at this time."""
        certificate = self.file(name, "etc/graticule/certificates/node.pem")
        key = certificate.with_suffix(".key")
        self.command("openssl", "x509", "-x509toreq", "-copy_extensions", "copy", "-in", certificate, "-key", key, "-out", "csr")
        signer = ["-config", "ca.conf", "-cert", "authority/ca.pem", "-keyfile", "authority/ca.key"]
        dates = ["-enddate", time.strftime("%Y%m%d%H%M%SZ", time.gmtime(end))]
        self.command("openssl", "ca", "-batch", "-notext", *signer, *dates, "-in", "csr", "-out", certificate)

    def test_expired_certificates_are_replaced(self):
        self.create("eu-1", "us-1")
        self.apply()
        (self.work / "ca.conf").write_text(AUTHORITY)
        (self.work / "index").touch()
        end = time.time() + 8
        for name in self.nodes:
            self.shorten(name, end)
        self.eventually(lambda: all("certificate has expired" in self.file(name, "log").read_text() for name in self.nodes))
        self.rollout["certificates"]["renewal_hours"] = 1
        self.assertIn("us-1: issuing a certificate", self.apply())
        self.eventually(lambda: self.status("us-1") == 200)
