"""Validates our examples with Taplo, as an editor would. `.ci/checks/schemas` runs it, with graticule and taplo in PATH."""

import re
import subprocess
import tempfile
import unittest
from collections.abc import Iterator
from pathlib import Path

import examples

ROOT = Path(__file__).resolve().parents[3]
KINDS = {"tenants": "tenant", "plans": "plan", "fleet": "fleet", "node": "node"}


def example_files() -> Iterator[tuple[str, str, str]]:
    """Yields the origin, the name such as `tenants/shop`, and the text of each file in the repository."""
    # The generator's notes on keys are named after the files that they describe.
    paths = "*.toml", ":!node", ":!tests/suites/docs/generated"
    for path in subprocess.check_output(["git", "ls-files", *paths], cwd=ROOT, text=True).splitlines():
        if own := examples.OWN_FILE.search(path):
            yield path, own[1], (ROOT / path).read_text(encoding="utf-8")


def example_blocks() -> Iterator[tuple[str, str, str]]:
    """Yields the same for each block of the manual, merged over its base and the page's earlier blocks of that file."""
    for page in ROOT / "README.md", *sorted(ROOT.glob("docs/**/*.md")):
        text = page.read_text(encoding="utf-8")
        tables = {}
        for match in examples.BLOCK.finditer(text):
            if block := examples.parse(text.count("\n", 0, match.start()) + 1, match[1]):
                base = tables.get(block.name) or examples.base(block.name, block.table)
                tables[block.name] = table = examples.merge(base, block.table)
                yield f"{page.relative_to(ROOT)}-{block.line}.toml", block.name, "\n".join(examples.assignments(table))


class Schemas(unittest.TestCase):
    def setUp(self):
        self.directory = Path(self.enterContext(tempfile.TemporaryDirectory()))
        self.command("graticule", "init", ".")

    def command(self, *words, status=0):
        result = subprocess.run(words, cwd=self.directory, capture_output=True, text=True, timeout=120, check=False)
        self.assertEqual(result.returncode, status, result.stderr)
        return result

    def lint(self, *files, status=0):
        return self.command("taplo", "lint", "--no-auto-config", "--colors=never", *files, status=status).stderr

    def write(self, name, kind, text):
        examples.write(self.directory / name, f"#:schema ./schemas/{kind}.json\n{text}")
        return name

    def test_init_writes_what_the_command_prints(self):
        for kind in KINDS.values():
            written = (self.directory / f"schemas/{kind}.json").read_text()
            self.assertEqual(self.command("graticule", "schema", kind).stdout, written)

    def test_files_of_init_refer_to_their_schemas(self):
        self.command("graticule", "init", ".", "--node", "second", "--region", "us-east")
        files = sorted(self.directory.rglob("*.toml"))
        self.assertEqual(len(files), 6)
        self.lint(*files)
        for file in files:
            file.write_text(re.sub(r"(?m)^(version|name) =", r"verison = 1\n\g<0>", file.read_text(), count=1))
            self.assertIn("'verison' was unexpected", self.lint(file, status=1))

    def test_examples_are_valid(self):
        files = []
        for origin, name, text in *example_files(), *example_blocks():
            if kind := KINDS.get(name.partition("/")[0]):
                files.append(self.write(origin.replace("/", "_"), kind, text))
        self.assertGreater(len(files), 150)
        self.assertIn(f"total={len(files)} ", self.lint(*files))

    def test_mistakes_are_named(self):
        for text, error in [
            ("route = [{ path_prefix = '/a', cache.default_tll = '1s' }]", "'default_tll' was unexpected"),
            ("pools.eu.backends = [{ address = 'a:1', wieght = 2 }]", "'wieght' was unexpected"),
            ("access.scope = ['a']", "'scope' was unexpected"),
            ("waf.mode = 'blok'", "is not one of"),
            ("weight = 1001", "maximum of 1000"),
            ("limits.request_timeout = '1 minute'", "does not match"),
            ("cors.credentials = true", '"origins" is a required property'),
        ]:
            with self.subTest(text):
                self.assertIn(error, self.lint(self.write("plan.toml", "plan", text), status=1))


if __name__ == "__main__":
    unittest.main()
