"""The archive says what it lacks, and a command that gets nothing writes nothing."""

import json

from case import Reporting, add_settings
from harness import REGIONS, BaseFleet, Node, eventually, new_token, region_line


class Missing(Reporting):
    def test_node_that_is_down_is_named(self) -> None:
        first, _, last = self.fleet
        self.fleet.start()
        last.kill()
        eventually("its loss is noticed", lambda: "region-down" in first.get("/v1/problems"))

        files = self.report(last, first, missing={f"nodes/{last.name}": "cannot ask"})
        self.assertEqual({node["name"]: node["state"] for node in json.loads(files["nodes.json"])}[last.name], "dead")
        self.assertIn(f"no answer from {last.name}", files["problems.json"])
        done = self.debug("named.tar.gz", "--admin", first.admin_address)
        self.assertIn(f"missing: nodes/{last.name}: ", done.stderr)
        self.assertIn("wrote named.tar.gz", done.stdout)

        self.assert_fails("none.tar.gz", last.admin_address, "cannot reach")
        self.assert_fails("no-folder/none.tar.gz", first.admin_address, "cannot write")

    def test_every_node_checks_the_token(self) -> None:
        first, _, last = self.fleet
        last.token, table = new_token("viewer")
        add_settings(last, table)
        self.fleet.start()
        self.report(first, missing={f"nodes/{last.name}": "token"})
        self.assert_fails("none.tar.gz", last.admin_address, "token")

    def test_node_outside_the_mesh_is_asked_at_its_own_address(self) -> None:
        for node in self.fleet:
            node.environment["GRATICULE_MESH__SEEDS"] = ""
            node.start()
        self.fleet.until_ready()
        self.report(*self.fleet, missing={})

    def test_nodes_of_two_meshes_are_not_mixed(self) -> None:
        first, _, last = self.fleet
        staging: BaseFleet[Node] = self.enterContext(BaseFleet(self.fleet.directory / "staging", "staging"))
        staging.write("fleet.toml", 'version = 1\nmesh = "staging"\n' + region_line(first.region, *REGIONS[first.region][1:]))
        namesake = Node(staging.mesh, first.region, last.address)
        staging.add(namesake)
        namesake.configure(staging, staging.create_root_key("root.key"))
        add_settings(first, self.fleet.create_root_key("root.key"))
        for node in first, namesake:
            node.start()
        eventually("both respond", lambda: first.get("/v1/health") and namesake.get("/v1/health"))
        self.assert_fails("none.tar.gz", f"{first.admin_address},{namesake.admin_address}", "`edge` and `staging`")

    def assert_fails(self, file: str, address: str, words: str) -> None:
        done = self.debug(file, "--admin", address)
        self.assertEqual(done.returncode, 2, done)
        self.assertIn(words, done.stderr)
        self.assertFalse((self.fleet.directory / file).exists())
