"""Runs `graticule debug`, and reads its archive."""

import json
import subprocess
import tarfile
from pathlib import Path

from harness import TIMEOUT_S, Case, Fleet, Node, eventually

FLEET_FILES = {f"{name}.json" for name in ("manifest", "nodes", "regions", "problems", "history", "survey")}


class Reporting(Case):
    def setUp(self) -> None:
        self.fleet = self.enterContext(Fleet(self.directory / self._testMethodName, ""))

    def debug(self, *arguments: str | Path) -> subprocess.CompletedProcess[str]:
        command = "graticule", "debug", *arguments
        return subprocess.run(command, cwd=self.fleet.directory, capture_output=True, text=True, timeout=TIMEOUT_S, check=False)

    def report(self, *nodes: Node, missing: dict[str, str]) -> dict[str, str]:
        """Returns the files of an archive that lacks exactly these paths, each for a reason with the given words."""
        token = ["--token", self.fleet.tokens["viewer"]] if self.fleet.tokens else []

        def attempt() -> subprocess.CompletedProcess[str]:
            done = self.debug("--json", "--admin", ",".join(node.admin_address for node in nodes), *token)
            self.assertEqual(done.returncode, 1 if missing else 0, done)
            reasons = json.loads(done.stdout)["missing"]
            self.assertEqual(set(reasons), set(missing), reasons)
            for path, words in missing.items():
                self.assertIn(words, reasons[path])
            return done

        # On a busy machine, a node can need more than 3 s.
        printed = json.loads(eventually("all other nodes report", attempt).stdout)
        file = self.fleet.directory / printed["file"]
        self.assertEqual(file.stat().st_mode & 0o777, 0o600)
        with tarfile.open(file) as archive:
            files = {one.name.removeprefix("graticule-debug/"): archive.extractfile(one).read().decode() for one in archive}
        self.assertEqual(json.loads(files["manifest.json"])["missing"], printed["missing"])
        of_nodes = {f"nodes/{node.name}/{name}" for node in self.fleet for name in ("node.json", "metrics.txt")}
        self.assertEqual(set(files), FLEET_FILES | {path for path in of_nodes if not path.startswith(tuple(missing))})
        for path in of_nodes & set(files):
            if path.endswith("metrics.txt"):
                self.assertIn(f'graticule_node_info{{node="{path.split("/")[1]}"', files[path])
        return files


def add_settings(node: Node, lines: str) -> None:
    config = node.home / "node.toml"
    config.write_text(config.read_text().replace("[mesh]", lines + "[mesh]"))
