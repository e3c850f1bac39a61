"""Usage records and evidence survive the replacement and the removal of machines."""

import json
import subprocess

from harness import MODULES, Scenario, adapt_released

RELEASE = "7e899999f31b034d59814a8b8fac7b26f4460151"


class Removal(Scenario):
    def bill(self, name, requests):
        self.eventually(lambda: self.status(name) == 200)
        for _ in range(requests - 1):
            self.assertEqual(self.status(name), 200)

    def exported(self, directory="fleet/usage"):
        lines = [line for file in (self.work / directory).glob("*.jsonl") for line in file.read_text().splitlines()]
        return sum(json.loads(line)["requests"] for line in lines)

    def test_failed_export_keeps_the_node(self):
        self.create("eu-1", usage={"directory": "billing"})
        self.config["settings"] = "[usage]"
        self.apply()
        self.bill("eu-1", 7)
        (self.work / "billing").write_text("not a directory")
        self.nodes["eu-1"]["machine"] = "replacement"
        pid = self.pid("eu-1")
        self.apply("cannot export the usage records of eu-1")
        self.assertEqual(self.pid("eu-1"), pid)
        self.rollout["usage"] = {"directory": "records"}
        self.apply()
        self.assertEqual(self.exported("records"), 7)
        self.bill("eu-1", 3)
        self.terraform("destroy", "-auto-approve")
        self.assertEqual(self.exported("records"), 10)

    def test_removed_node_hands_its_last_totals_to_another(self):
        self.create("eu-1", "eu-2")
        self.config["settings"] = "[usage]"
        self.apply()
        self.bill("eu-2", 7)
        del self.nodes["eu-2"]
        self.apply()
        usage = json.loads(self.get_admin("eu-1", "/v1/tenants/shop/usage"))
        self.assertEqual((sum(total["requests"] for total in usage["totals"]), usage["complete"]), (7, True))

    def test_evidence_of_a_removed_node_verifies_and_leaves_its_machine(self):
        self.create("eu-1")
        data = self.work / "data"
        self.config.update(settings="[evidence]\n[calls]", data_directory=str(data))
        self.apply()
        self.bill("eu-1", 7)
        directories = [data / name for name in ("evidence", "calls", "copies", "portal-names")]
        for directory in directories:
            directory.mkdir(exist_ok=True)
        self.terraform("destroy", "-auto-approve")
        self.assertEqual([directory for directory in directories if directory.exists()], [])

        [archive] = self.work.glob("fleet/usage/eu-1-evidence-*.tar")
        self.command("tar", "-xf", archive, "--one-top-level=saved")
        (self.work / "shop.json").write_text(self.command("graticule", "evidence", "report", "shop", "--data", "saved"))
        audit = json.loads(self.command("graticule", "evidence", "verify", "shop.json", "--ca", "authority/ca.pem", "--json"))
        self.assertEqual([(region["region"], region["counts"]["served"]) for region in audit["regions"]], [("eu", 7)])

    def test_loss_of_a_machine_must_be_accepted(self):
        self.create("eu-1", "eu-2", "eu-3")
        self.config["settings"] = "[usage]"
        self.apply()
        for name in ("eu-2", "eu-3"):
            self.make_unreachable(name)
        self.rollout["unreachable_nodes"] = ["eu-2", "eu-3"]
        self.apply()
        del self.nodes["eu-3"]
        self.rollout["unreachable_nodes"] = ["eu-2"]
        self.apply("usage.accept_loss = true")
        self.rollout["usage"] = {"accept_loss": True}
        output = self.apply()
        self.assertIn("records of eu-3 that were not exported are lost", output)
        self.assertIn("eu-3 runs and has a vote", output)

        self.rollout["usage"] = {}
        self.apply()
        self.terraform("destroy", "-auto-approve", error="GRATICULE_ACCEPT_USAGE_LOSS=eu-2")
        self.environment["GRATICULE_ACCEPT_USAGE_LOSS"] = "eu-2"
        self.terraform("destroy", "-auto-approve")

    def test_state_of_the_previous_release_is_upgraded(self):
        self.create("eu-1", "eu-2", fleet_settings='[sets]\nEU = ["DE"]')
        archive = subprocess.check_output(["git", "-C", MODULES.parents[1], "archive", RELEASE, "terraform", "node/packaging"])
        subprocess.run(["tar", "-x", "-C", self.work], input=archive, check=True)
        self.modules = adapt_released(self.work / "terraform/modules")
        # These modules do not read the token that a node makes for itself.
        self.environment["GRATICULE_TOKEN"] = "token"
        self.config["settings"] = '[usage]\n[[admin.tokens]]\nname = "a"\nrole = "operator"\nsha256 = "${sha256("token")}"'
        self.apply()
        self.bill("eu-2", 5)
        pid = self.pid("eu-1")
        self.modules = MODULES
        del self.nodes["eu-2"]
        self.assertNotIn('terraform_data.node["eu-1"] must be replaced', self.apply())
        self.assertEqual((self.exported(), self.pid("eu-1"), self.status("eu-1")), (5, pid, 200))
