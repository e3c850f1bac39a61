"""Descriptions in a fleet with a node of the previous release."""

import shutil
import unittest

from harness import Case, Fleet, backend, eventually
from publishing import MIB, call, description, prepare, problem, visit

PREVIOUS = "graticule-previous"


@unittest.skipUnless(shutil.which(PREVIOUS), ".ci/upgrade builds the previous release and runs these tests")
class Previous(Case):
    def test_descriptions_and_long_files_wait_until_the_leader_is_upgraded(self) -> None:
        self.enterContext(backend())
        fleet = self.enterContext(Fleet(self.directory, "", regions=("eu-central", "eu-west")))
        old, new = fleet.nodes
        old.command = (PREVIOUS, *old.command[1:])
        root = prepare(fleet)
        # The previous release does not know this setting.
        config = old.home / "node.toml"
        config.write_text(config.read_text().replace(', stage_time = "1s"', ""))
        fleet.start_history()
        eventually("the tenant exists", lambda: call(new, "PUT", "shop", {"plan": "pro"})[0] in (200, 201))

        upload = ("PUT", "shop/apis/pets?validate=block&now", description("/pets", size=5 * MIB))
        self.assertEqual(problem(call(new, *upload)), (409, "earlier-release"))
        (fleet.documents / "long.txt").write_text(f"# {'x' * 5 * MIB}\n192.0.2.1\n")
        with self.assertRaisesRegex(AssertionError, f"{old.name}.* earlier release"):
            new.admin("apply", fleet.documents / "long.txt", "--key", root)

        old.stop()
        old.command = ("graticule", *old.command[1:])
        old.start()
        eventually("the upload is accepted", lambda: call(new, *upload)[0] in (200, 201))
        old.until("it validates", lambda: [visit(old, "shop", path) for path in ("/pets", "/cats")] == [200, 404])
