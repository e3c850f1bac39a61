"""Rules for fields in a fleet with a node of the previous release, which keeps the document before them."""

import shutil
import unittest

from case import GERMAN, RULES, FieldsCase, Order
from messages import post

PREVIOUS = "graticule-previous"
NEEDS_PREVIOUS = unittest.skipUnless(shutil.which(PREVIOUS), ".ci/upgrade builds the previous release and runs these tests")


@NEEDS_PREVIOUS
class ServingNodeIsOld(FieldsCase):
    @classmethod
    def prepare(cls) -> None:
        cls.serving.command = (PREVIOUS, *cls.serving.command[1:])
        cls.add_tenant("shop")
        cls.add_tenant("shop", RULES, version=2, nodes=[cls.american])

    def test_it_refuses(self) -> None:
        resource = self.backend.fixed(Order().original)
        self.assert_not_served("shop", resource.path, self.american)
        self.assertEqual(resource.requests, [])


@NEEDS_PREVIOUS
class EdgeIsOld(FieldsCase):
    @classmethod
    def prepare(cls) -> None:
        cls.american.command = (PREVIOUS, *cls.american.command[1:])
        cls.add_tenant("shop", "cache = true")
        cls.add_tenant("shop", "cache = true", RULES, version=2, nodes=[cls.serving])

    def test_it_gets_edited_responses_and_stores_none(self) -> None:
        order = Order()
        path = self.backend.fixed(order.original, {"cache-control": "public, max-age=600"}).path
        for _ in range(2):
            response = self.send("shop", path, self.american, GERMAN)
            self.assertEqual(response.body, order.outside)
            self.assertNotRegex(response.headers["cache-status"], "hit|stored")

    def test_it_does_not_repeat_a_post_whose_response_is_unreadable(self) -> None:
        resource = self.backend.fixed(b"saved")
        response = self.send("shop", post({}, target=resource.path), self.american)
        self.assertEqual((response.status, len(resource.requests)), (502, 1))
