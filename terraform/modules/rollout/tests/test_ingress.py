"""The checks of certificates for clients. Run with ../rollout in PYTHONPATH, and graticule in PATH."""

import tempfile
import time
import unittest
from pathlib import Path
from unittest.mock import Mock, patch

import ingress
from commands import RolloutError, run
from inventory import digest
from shipment import Shipment


def find(files):
    return ingress.find_pairs(Path("/live/shop"), set(files.split()))


class Layouts(unittest.TestCase):
    def test_directory_of_one_certbot_certificate(self):
        self.assertEqual(find("cert.pem chain.pem fullchain.pem privkey.pem"), {"shop": ("fullchain.pem", "privkey.pem")})

    def test_ordinary_pair_may_have_a_name_of_certbot(self):
        self.assertEqual(find("cert.pem cert.key"), {"cert": ("cert.pem", "cert.key")})
        self.assertEqual(find("fullchain.pem fullchain.key privkey.pem"), {"fullchain": ("fullchain.pem", "fullchain.key")})

    def test_missing_partner_is_named(self):
        cases = {"a.pem": "a.key", "a.key": "a.pem", "cert.pem": "cert.key", "a/privkey.pem": "a/fullchain.pem"}
        for file, missing in cases.items():
            with self.subTest(file), self.assertRaisesRegex(RolloutError, f"has no {missing}"):
                find(file)

    def test_two_pairs_cannot_have_one_name(self):
        with self.assertRaisesRegex(RolloutError, "both named a"):
            find("a.pem a.key a/fullchain.pem a/privkey.pem")


class Regions(unittest.TestCase):
    def shipment(self, regions):
        digests = dict.fromkeys(["blog.key", "blog.pem", "shop/fullchain.pem", "shop/privkey.pem"], digest(b""))
        inventory = {"ingress_certificates": "live", "ingress_sha256": digests, "ingress_certificate_regions": regions}
        with patch.object(Path, "read_bytes", return_value=b""):
            return Shipment({**inventory, "shipped": {}})

    def test_other_regions_get_only_unrestricted_pairs(self):
        shipment = self.shipment({"shop": ["eu"]})
        self.assertIn("ingress/shop.key", shipment.files_for(Mock(region="eu")))
        self.assertEqual(sorted(shipment.files_for(Mock(region="us"))), ["ingress/blog.key", "ingress/blog.pem"])

    def test_unknown_pair_is_refused(self):
        with self.assertRaisesRegex(RolloutError, "names bank, but the pairs are blog, shop"):
            self.shipment({"bank": ["eu"]})


class Validity(unittest.TestCase):
    def setUp(self):
        directory = tempfile.TemporaryDirectory()
        self.addCleanup(directory.cleanup)
        self.scratch = Path(directory.name)

    def pair(self, name):
        chain = self.scratch / f"{name}.pem"
        key = self.scratch / f"{name}.key"
        request = ["req", "-x509", "-newkey", "ed25519", "-nodes", "-subj", "/CN=test", "-days", "30"]
        run("openssl", *request, "-addext", "subjectAltName=DNS:a.example", "-keyout", key, "-out", chain)
        return ingress.Pair(name, chain, chain.read_bytes(), key.read_bytes())

    def test_pair_must_be_valid_now(self):
        pairs = [self.pair("a")]
        ingress.check(pairs, self.scratch)
        for days, error in ((31, "a.pem has expired"), (-1, "a.pem is not valid before")):
            with patch("time.time", return_value=time.time() + days * 86400), self.assertRaisesRegex(RolloutError, error):
                ingress.check(pairs, self.scratch)

    def test_two_pairs_cannot_have_one_host(self):
        with self.assertRaisesRegex(RolloutError, "a.example"):
            ingress.check([self.pair("a"), self.pair("b")], self.scratch)
