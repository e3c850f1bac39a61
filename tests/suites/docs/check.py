"""Checks the manual against the repository and the programs in PATH. `.ci/checks/docs` runs it."""

import json
import re
import shutil
import signal
import subprocess
import sys
import tempfile
from pathlib import Path

import examples
import generated
import links
import releases
import tutorial

ROOT = Path(__file__).resolve().parents[3]
REFERENCE = ROOT / "docs/reference"
SKIPPED = 77  # as in .ci/lib.sh
# The complete example need not have these keys. Most concern plans, the tenant API or other kinds of services.
NOT_IN_EXAMPLE = {
    *("billing_change", "deprecated", "domains", "metadata", "owner", "plan", "proofs", "top_ups", "values", "weight"),
    *("acme", "forward_http", "listener", "mode", "portal_epoch", "suspended", "unconfirmed_max", "within_plan"),
}
TEMPLATE_VALUES = {
    "id": "tenant",
    "allow": "country:DE",
    "name": "eu-central",
    "region.port": "3000",
    "jsonencode(backends)": '["10.1.0.11:3000"]',
}


def check_example():
    """The complete example is valid, and has every key of a tenant and of a route, apart from NOT_IN_EXAMPLE."""
    example = ROOT / "docs/examples/complete"
    result = run(["graticule", "check", str(example)])
    if result.returncode != 0 or result.stderr:
        yield f"the complete example has errors or warnings:\n{result.stderr}"
    text = re.sub(r"#.*", "", (example / "tenants/shop.toml").read_text())
    tenant = json.loads(run(["graticule", "schema", "tenant"]).stdout)["properties"]
    for key in sorted({*tenant, *tenant["route"]["items"]["properties"]} - NOT_IN_EXAMPLE):
        if not re.search(rf"^\[*{key}\b", text, re.MULTILINE):
            yield f"the complete example lacks `{key}`"


def check_terraform():
    """The documents of the Terraform examples have no warnings, in a fleet like those that Terraform writes."""
    pool = {"backends": ["10.1.0.11:3000"]}
    fleet = examples.BASES["fleet"] | {"pools": {"app": {"eu-central": pool, "us-east": pool}}}
    for source in sorted(ROOT.glob("terraform/examples/*/documents")):
        with tempfile.TemporaryDirectory() as directory:
            shutil.copytree(source, directory, dirs_exist_ok=True)
            examples.write(Path(directory, "fleet.toml"), "\n".join(examples.assignments(fleet)))
            for template in source.parent.glob("*.toml.tftpl"):
                text = re.sub(r"%\{.*\}", "", template.read_text())
                text = re.sub(r"\$\{(.*?)\}", lambda match: TEMPLATE_VALUES[match[1]], text)
                examples.write(Path(directory, "tenants", template.stem), text)
            result = run(["graticule", "check", "--fail-on-warnings", directory])
        if result.returncode != 0:
            yield f"{source.relative_to(ROOT)} has errors or warnings:\n{result.stderr}"


def check_keys():
    """Every key that a page about a tenant's tables describes is in the generated pages, and so exists."""
    known = "".join((ROOT / f"docs/generated/{page}-keys.md").read_text() for page in ("tenant", "plan", "fleet"))
    for page in "pools", "budgets", "consumers", "request-policies":
        for key in table_keys((REFERENCE / f"{page}.md").read_text()):
            if f"| `{key}` |" not in known:
                yield f"docs/reference/{page}.md describes `{key}`, which no schema has"


def table_keys(text):
    """Returns the keys in the first column of all tables whose first heading is `key`."""
    tables = re.findall(r"^\| key \|.*\n((?:\|.*\n)+)", text, re.MULTILINE)
    cells = [row.split("|")[1] for table in tables for row in table.splitlines()]
    return [key for cell in cells for key in re.findall(r"`(\w+)`", cell)]


def run(command):
    return subprocess.run(command, capture_output=True, text=True, timeout=60, check=False)


CHECKS = {
    "links": lambda: links.check(ROOT),
    "generated": generated.check,
    "example": check_example,
    "examples": lambda: examples.check([ROOT / "README.md", *sorted(ROOT.glob("docs/**/*.md"))]),
    "keys": check_keys,
    "releases": lambda: releases.check(ROOT),
    "terraform": check_terraform,
    "tutorial": lambda: tutorial.check(ROOT / "docs/tutorial.md"),
}


def main():
    names = sys.argv[1:] or list(CHECKS)
    if not set(names) <= set(CHECKS):
        sys.exit(f"usage: .ci/checks/docs [CHECK...]; the checks are {', '.join(CHECKS)}")
    # Exit through the `finally` blocks, which stop the tutorial's processes.
    for number in signal.SIGTERM, signal.SIGHUP:
        signal.signal(number, lambda *_: sys.exit(1))
    status = 0
    for name in names:
        try:
            errors = list(CHECKS[name]())
        except tutorial.Unavailable as reason:
            print(f"docs: {name}: SKIPPED: {reason}")
            status = status or SKIPPED
            continue
        print(*errors, f"docs: {name}: {'FAILED' if errors else 'passed'}", sep="\n", flush=True)
        if errors:
            status = 1
    sys.exit(status)


if __name__ == "__main__":
    main()
