"""The CA of a mesh, the files of its nodes, and the command that starts one."""

import json
from collections.abc import Callable, Iterable, Mapping
from pathlib import Path

from . import processes


class Mesh:
    """Creates a CA below `directory`. `run` takes the words of a command, and raises an error if it fails."""

    def __init__(
        self, directory: Path, name: str, program: str | Path = "graticule", run: Callable[..., object] = processes.run
    ) -> None:
        self.directory = directory
        self.authority = directory / "authority"
        self.program = program
        self.run = run
        run(program, "ca", "init", self.authority, "--mesh", name)

    def issue(self, region: str, name: str, out: Path, *options: str) -> None:
        """Writes NAME.pem, NAME.key and ca.pem."""
        self.run(self.program, "ca", "issue", "--ca", self.authority, "--region", region, "--node", name, "--out", out, *options)

    def write_node(self, region: str, name: str, listen: str, seeds: Iterable[str], settings: str) -> Path:
        """Writes a certificate and NAME/node.toml, and returns the path of that. `settings` precede its last table, [mesh]."""
        self.issue(region, name, self.directory / name)
        config = self.directory / name / "node.toml"
        config.write_text(f"""name = "{name}"
data = "data"
{settings}
[mesh]
listen = "{listen}"
seeds = {json.dumps(list(seeds))}
certificate = "{name}.pem"
key = "{name}.key"
authorities = "ca.pem"
""")
        return config

    def init_node(self, region: str, name: str) -> Path:
        """Like `write_node`, but with the settings that `graticule init` gives users. The documents are in `directory`."""
        self.run(self.program, "init", self.directory, "--region", region, "--node", name)
        self.issue(region, name, self.directory / "certificates")
        return self.directory / f"{name}.toml"


def node_command(program: str | Path, config: Path, overrides: Mapping[str, object] | None = None) -> list[str | Path]:
    return [program, "node", "--config", config, *(f"--set={key}={value}" for key, value in (overrides or {}).items())]
