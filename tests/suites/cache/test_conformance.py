"""Runs http-cache-tests against `cache = true`. Exactly the tests in failures.toml must fail."""

import json
import tomllib
from pathlib import Path

from harness import ANYWHERE, Case, Fleet, Process, run

HERE = Path(__file__).parent


class Conformance(Case):
    def test_only_the_listed_tests_fail(self):
        suite = (Path.home() / "http-cache-tests").resolve()
        settings = {"npm_config_protocol": "http", "npm_config_port": "3000", "npm_config_pidfile": self.directory / "pid"}
        origin = self.enterContext(Process(self.directory / "origin.log", "node", f"{suite}/server/server.mjs", **settings))
        origin.until_listening("127.0.0.1", 3000)
        fleet = self.enterContext(Fleet(self.directory, "", ["eu-central", "us-east"]))
        edge = fleet.nodes[1].address
        fleet.add_tenant("suite", f"cache = true\n{ANYWHERE}", f'host = "{edge}"')
        fleet.start()
        listed = {name for group in tomllib.loads((HERE / "failures.toml").read_text())["failure"] for name in group["tests"]}

        results = {}
        unexpected = {}
        # Some responses are fresh for only two seconds, which a busy machine can miss, so such results are checked again.
        for _ in range(3):
            results |= json.loads(run("node", HERE / "suite.mjs", suite, f"http://{edge}", *unexpected))
            unexpected = {name: result["error"] for name, result in results.items() if bool(result["error"]) != (name in listed)}
            if not unexpected:
                break
            print(f"unexpected results: {unexpected}")

        for kind in "required", "optimal":
            errors = [result["error"] for result in results.values() if result["kind"] == kind]
            print(f"{errors.count(None)} of {len(errors)} {kind} tests pass")
        self.assertFalse(listed - results.keys(), "failures.toml lists unknown tests")
        if unexpected:
            self.fail("".join(f"\n{name}: {error or 'passes; remove it from failures.toml'}" for name, error in unexpected.items()))
