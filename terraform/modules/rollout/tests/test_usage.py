"""Which inputs decide whether usage records may be lost. Run with ../rollout in PYTHONPATH."""

import unittest
from pathlib import Path

from retirement import Usage

RELEASED = {"directory": "fleet", "nodes": [{"name": "eu-1"}]}
ACCEPTED = {"accept_loss": True}
REFUSED = {"accept_loss": False}


class Acceptance(unittest.TestCase):
    def test_state_of_the_previous_release_may_have_records(self):
        self.assertEqual(Usage.of(RELEASED, {}, False), Usage(Path("fleet/usage/eu-1.jsonl"), may_record=True, accept_loss=False))

    def test_this_apply_overrides_the_state(self):
        self.assertTrue(Usage.of({**RELEASED, "usage": REFUSED}, ACCEPTED, True).accept_loss)
        self.assertFalse(Usage.of({**RELEASED, "usage": ACCEPTED}, REFUSED, True).accept_loss)

    def test_earlier_apply_can_only_refuse(self):
        self.assertFalse(Usage.of({**RELEASED, "usage": REFUSED}, ACCEPTED, False).accept_loss)
        self.assertFalse(Usage.of({**RELEASED, "usage": ACCEPTED}, REFUSED, False).accept_loss)
        self.assertTrue(Usage.of({**RELEASED, "usage": ACCEPTED}, {}, False).accept_loss)
