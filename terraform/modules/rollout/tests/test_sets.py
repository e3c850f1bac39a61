"""The sets that the module adds to fleet.toml. Run with graticule in PATH."""

import json
import re
import subprocess
import tempfile
import unittest
from pathlib import Path


class Sets(unittest.TestCase):
    def test_sets_are_those_of_graticule_init(self):
        with tempfile.TemporaryDirectory() as directory:
            subprocess.run(["graticule", "init", directory], check=True, capture_output=True)
            table = Path(directory, "fleet.toml").read_text().split("\n[sets]\n")[1]
        sets = {name: re.findall(r"[A-Z]{2}", codes) for name, codes in re.findall(r"(?m)^(\w+) = \[([^]]*)\]", table)}
        self.assertEqual(json.loads((Path(__file__).parent.parent / "sets.json").read_text()), sets)
