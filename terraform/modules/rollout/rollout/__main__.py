"""The program that the provisioners in main.tf run: `converge` for the fleet, and `retire` for one node."""

import base64
import fcntl
import gzip
import json
import os
import shutil
import signal
import sys
import tempfile
from contextlib import ExitStack
from pathlib import Path

from commands import RolloutError
from fleet import Fleet, retire
from node import Node


def main(action, cleanup):
    for program in ("graticule", "openssl"):
        if not shutil.which(program):
            raise RolloutError(f"{program} is not in PATH")
    inventory = read_inventory()
    directory = Path(inventory["directory"]).resolve()
    directory.mkdir(parents=True, exist_ok=True)
    # Terraform destroys resources in parallel, but voters must change one at a time.
    fcntl.flock(cleanup.enter_context(open(directory / "lock", "w")), fcntl.LOCK_EX)
    nodes = [Node(spec, directory, cleanup) for spec in inventory["nodes"]]
    if action == "retire":
        retire(*nodes)
    else:
        Fleet(inventory, nodes, Path(cleanup.enter_context(tempfile.TemporaryDirectory()))).converge()


def read_inventory():
    parts = []
    while part := os.environ.pop(f"INVENTORY_{len(parts)}", None):
        parts.append(part)
    if not parts:
        raise RolloutError("there is no inventory; run terraform apply")
    return json.loads(gzip.decompress(base64.b64decode("".join(parts))))


if __name__ == "__main__":
    signal.signal(signal.SIGTERM, signal.default_int_handler)
    try:
        with ExitStack() as stack:
            main(sys.argv[-1], stack)
    except (RolloutError, OSError) as error:
        sys.exit(f"rollout stopped: {error}")
    except KeyboardInterrupt:
        sys.exit("rollout interrupted; apply again to continue")
