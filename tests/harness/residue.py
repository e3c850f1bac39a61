"""Searches the files and the memory of nodes for a tenant's private key and for the contents of its requests."""

import base64
import json
import os
import re
import secrets
from mmap import PAGESIZE
from pathlib import Path

from .clients import CLIENT, connect
from .processes import eventually, run


def assert_only_inside(inside, outside, host, key, roots):
    """Sends a marker through the node `outside`. The same search that finds nothing there must succeed in `inside`."""
    marker = secrets.token_hex(16)
    needles = {"key": encodings(key), "marker": [marker.encode()]}
    # The buffers of an open connection are not reused.
    with connect(outside.address, host, roots) as connection:
        connection.request("GET", f"/{marker}", headers={"x-marker": marker})
        response = connection.getresponse()
        body = response.read()
        assert response.status == 200, body
        request = json.loads(body)
        assert (request["x-marker"], request["x-forwarded-for"]) == (marker, CLIENT), request
        found = search(needles | {"host": [host.encode()]}, memory(outside))
        assert found == {"host"}, f"the memory of {outside.name} has {found}"
        found = search(needles, *map(memory, inside))
        assert found == set(needles), f"the memory of the receiving nodes has only {found}"
    eventually("key and marker are on a disk inside", lambda: search(needles, *map(files, inside)) == set(needles))
    found = search(needles, files(outside))
    assert not found, f"the disk of {outside.name} has {found}"


def encodings(key):
    """Returns forms of the secret scalar of the P-256 key in a PEM file."""
    text = run("openssl", "pkey", "-in", key, "-noout", "-text")
    scalar = bytes.fromhex(re.search(r"priv:(.*)pub:", text, re.DOTALL)[1].replace(":", ""))[-32:]
    # Big numbers are little-endian in memory.
    forms = [scalar, scalar[::-1], scalar.hex().encode(), ",".join(map(str, scalar)).encode()]
    # Base64 has three alignments, and a line of PEM may end within either half.
    return forms + [base64.b64encode(scalar[start : start + 15]) for start in (0, 1, 2, 15, 16, 17)]


def search(needles, *sources):
    return {name for source in sources for data in source for name, forms in needles.items() if any(f in data for f in forms)}


def files(node):
    for path in node.home.rglob("*"):
        try:
            yield path.read_bytes()
        except (IsADirectoryError, FileNotFoundError):
            continue


def memory(node):
    """Yields each writable mapping, including the parts that the allocator has freed."""
    process = Path(f"/proc/{node.child.pid}")
    with (process / "mem").open("rb", buffering=0) as contents, (process / "pagemap").open("rb", buffering=0) as pages:
        for line in (process / "maps").read_text().splitlines():
            addresses, permissions, *_ = line.split()
            if not permissions.startswith("rw"):
                continue
            start, end = (int(address, 16) for address in addresses.split("-"))
            # The allocator reserves far more than it touches. The two top bits of an entry mean present and swapped.
            flags = os.pread(pages.fileno(), (end - start) // PAGESIZE * 8, start // PAGESIZE * 8)[7::8]
            for used in re.finditer(rb"[\x40-\xff]+", flags):
                try:
                    yield os.pread(contents.fileno(), len(used[0]) * PAGESIZE, start + used.start() * PAGESIZE)
                except OSError:
                    # The stack of a thread that has just ended is no longer mapped.
                    if line in (process / "maps").read_text():
                        raise
