"""Decrypts the archives as docs/spec/stored-formats.md describes them, and searches what their secrets can reveal."""

import asyncio
import hmac
import itertools
from collections.abc import Iterator
from pathlib import Path

import cbor2
from cryptography.exceptions import InvalidTag
from cryptography.hazmat.primitives.ciphers.aead import AESGCM
from harness.s3 import S3
from journal import ArchiveSighting, Journal, now
from observers import note_findings, search_file
from places import BUCKET, bucket_of

MARKER = b"GRATARC\x01"
SALT_BYTES = 24


class Bucket:
    def __init__(self, s3: S3, region: str, journal: Journal) -> None:
        self.s3 = s3
        self.region = region
        self.journal = journal
        self.secret = Path(s3.settings(bucket_of(region))["secret_file"]).read_bytes().strip()
        self.data_keys: dict[int, bytes] = {}
        self.searched: set[str] = set()

    async def watch(self) -> None:
        while True:
            await self.search()
            await asyncio.sleep(10)

    async def search(self) -> None:
        """Reads each object once, but notes every time whose objects there are."""
        began = now()
        names = await asyncio.to_thread(self.s3.keys, bucket_of(self.region))
        folders = {tuple(name.split("/")[1:3]) for name in names if name.startswith("tenants/")}
        # A life has no name until its sign-up is answered.
        lives = {f"{life.tenant}+{life.name}": life for life in self.journal.lives if life.name}
        self.journal.archive_sightings += [
            ArchiveSighting(self.region, lives[name], data_class, began, now()) for name, data_class in folders if name in lives
        ]
        note_findings(self.journal, self.region, await asyncio.to_thread(self.read, set(names) - self.searched), began)
        self.searched = set(names)

    def read(self, names: set[str]) -> list:
        found = []
        for name in sorted(names, key=lambda name: "/data-keys/" not in name):
            response = self.s3.call("GET", f"{bucket_of(self.region)}/{name}")
            if response.status != 404:
                assert response.body.startswith(MARKER), (name, response)
                found.append(search_file(self.journal, f"the name of {BUCKET}{name}", name.encode()))
                for data_class, contents in self.open(name, response.body.removeprefix(MARKER)):
                    found.append(search_file(self.journal, f"{BUCKET}{data_class}/{name}", contents))
        return found

    def open(self, name: str, sealed: bytes) -> Iterator[tuple[str, bytes]]:
        """Yields the parts of an object, each with its class of residency. `common` is what no erasure deletes by itself."""
        try:
            contents = unseal(self.secret, name, sealed)
        except InvalidTag:
            yield from self.open_bundle(name, sealed)
            return
        if "/data-keys/" in name:
            self.data_keys[int(name.rpartition("/")[2], 16)] = contents
        yield name.split("/")[2] if name.startswith("tenants/") else "common", contents

    def open_bundle(self, name: str, sealed: bytes) -> Iterator[tuple[str, bytes]]:
        start = 4 + int.from_bytes(sealed[:4])
        version, bounds = cbor2.loads(unseal(self.secret, f"{name}\nhead", sealed[4:start]))
        common, *shards = (
            unseal(self.secret, f"{name}\n{version}\n{position}", sealed[start + first : start + end])
            for position, (first, end) in enumerate(itertools.pairwise(bounds))
        )
        yield "common", common
        for _, data_class, key, contents in itertools.chain(*map(cbor2.loads, shards)):
            if key in self.data_keys:
                yield data_class, unseal(self.data_keys[key], name, contents)


def unseal(secret: bytes, context: str, sealed: bytes) -> bytes:
    return AESGCM(hmac.digest(secret, sealed[:SALT_BYTES], "sha256")).decrypt(bytes(12), sealed[SALT_BYTES:], context.encode())
