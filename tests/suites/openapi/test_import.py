"""`graticule openapi import`, from the files of a description to the requests that a node accepts."""

import json
import os
import subprocess
import tempfile
import threading
from http.server import BaseHTTPRequestHandler
from pathlib import Path

import yaml
from harness import ANYWHERE, TIMEOUT_S, Case, EchoServer, Fleet, eventually
from messages import Request, http1, post
from shop import app

PETS = """\
openapi: 3.0.3
info: {title: Pets, version: 1.10}
servers: [{url: "https://pets.example/v1"}]
paths:
  /pets:
    post:
      requestBody:
        content:
          application/json:
            schema: {$ref: schemas/pet.yaml}
      responses: {200: {description: added}}
"""
PET = "type: object\nrequired: [name]\nproperties:\n  name: {type: string}\n  friends: {type: array, items: {$ref: pet.yaml}}\n"


class Backend(BaseHTTPRequestHandler):
    protocol_version = "HTTP/1.1"

    def do_GET(self) -> None:
        self.rfile.read(int(self.headers.get("content-length", 0)))
        self.wfile.write(b"HTTP/1.1 200 OK\r\ncontent-length: 0\r\n\r\n")

    do_POST = do_GET


class Import(Case):
    def setUp(self) -> None:
        self.work = Path(self.enterContext(tempfile.TemporaryDirectory()))
        self.write("spec/pets.yaml", PETS)
        self.write("spec/schemas/pet.yaml", PET)

    def write(self, name: str, text: str, encoding: str = "utf-8") -> None:
        (self.work / name).parent.mkdir(parents=True, exist_ok=True)
        (self.work / name).write_text(text, encoding)

    def imported(self, *arguments: str | Path, status: int = 0) -> subprocess.CompletedProcess[str]:
        command = ["graticule", "openapi", "import", *arguments]
        done = subprocess.run(command, cwd=self.work, capture_output=True, text=True, timeout=TIMEOUT_S, check=False)
        self.assertEqual(done.returncode, status, done.stderr)
        return done

    def test_node_validates_by_the_printed_route(self) -> None:
        backend = self.enterContext(EchoServer(("127.0.0.1", 3000), Backend))
        threading.Thread(target=backend.serve_forever, args=[0.05], daemon=True).start()
        self.addCleanup(backend.shutdown)
        fleet = self.enterContext(Fleet(self.directory, "", ["eu-central"]))
        [node] = fleet.nodes
        route = self.imported("spec/pets.yaml", "--prefix", "/v2/", "--documents", fleet.documents).stdout
        self.assertEqual(route, '[[route]]\npath_prefix = "/v2"\nopenapi = { file = "apis/pets.json" }\n')
        fleet.add_tenant("pets", ANYWHERE)
        with (fleet.documents / "tenants/pets.toml").open("a") as document:
            document.write(route.replace(" }", ', validate = "block" }'))
        fleet.start()

        def status(friend: dict, path: str = "/v2/pets") -> int:
            request = post({"name": "a", "friends": [friend]}, "application/json", path)
            return http1((node.address, 80), "pets.test", request).status

        eventually("the node serves", lambda: status({"name": "b"}) == 200)
        self.assertEqual([status({}), status({"name": "b"}, "/v2/toys")], [400, 404])

        own = http1((node.address, 9901), node.address, Request("/openapi.json")).body.decode()
        self.write("admin.json", own)
        report = json.loads(self.imported("admin.json", "--json").stdout)
        self.assertEqual(report["warnings"], [])
        self.assertEqual(report["operations"], sum(len(item) for item in json.loads(own)["paths"].values()))

    def test_description_of_fastapi_is_unchanged_in_every_form(self) -> None:
        self.write("json/shop.json", json.dumps(app.openapi(), indent=2), "utf-8-sig")
        self.write("yaml/shop.yaml", yaml.safe_dump(app.openapi()).replace("\n", "\r\n"), "utf-16")
        for file in ("json/shop.json", "yaml/shop.yaml"):
            self.imported(file)
            self.assertEqual(json.loads((self.work / "apis/shop.json").read_text()), app.openapi())

    def test_mistake_has_its_place_and_leaves_the_bundle(self) -> None:
        self.assertIn('path_prefix = "/v1"', self.imported("spec/pets.yaml").stdout)
        good = (self.work / "apis/pets.json").read_bytes()
        for old, new, expected in [
            ("string", "strng", "spec/schemas/pet.yaml:4:"),
            ("pet.yaml", "toy.yaml", "spec/schemas/pet.yaml:5:34: cannot read `toy.yaml`"),
            ("pet.yaml", "'https://pets.example/pet.yaml'", "never fetched"),
            ("[name]", "[" * 200 + "]" * 200, "nested more than 100 levels"),
            ("type: object", "description: " + "a" * 2**24, "larger than 16 MiB"),
        ]:
            self.write("spec/schemas/pet.yaml", PET.replace(old, new))
            done = self.imported("spec/pets.yaml", status=1)
            self.assertIn(expected, done.stderr)
            self.assertEqual(done.stdout, "")
            self.assertEqual([file.read_bytes() for file in (self.work / "apis").iterdir()], [good])

    def test_url_is_not_taken_for_a_missing_file(self) -> None:
        for scheme in "http", "https":
            self.assertIn("never fetched", self.imported(f"{scheme}://127.0.0.1:3000/openapi.json", status=2).stderr)

    def test_mistyped_directory_is_not_created(self) -> None:
        self.assertIn("docments is no directory", self.imported("spec/pets.yaml", "--documents", "docments", status=2).stderr)
        self.assertFalse((self.work / "docments").exists())

    def test_second_import_names_breaking_changes(self) -> None:
        self.imported("spec/pets.yaml")
        self.write("spec/schemas/pet.yaml", PET.replace("[name]", "[name, age]"))
        self.assertIn("breaking: POST /pets requires `/age` in the body", self.imported("spec/pets.yaml").stderr)

    def test_references_stay_in_the_folder(self) -> None:
        self.write("common/pet.yaml", "type: object")
        (self.work / "spec/link.yaml").symlink_to("../common/pet.yaml")
        os.mkfifo(self.work / "spec/pipe.yaml")
        for reference in ("../common/pet.yaml", "link.yaml"):
            self.write("spec/pets.yaml", PETS.replace("schemas/pet.yaml", reference))
            self.assertIn("--root", self.imported("spec/pets.yaml", status=1).stderr)
            self.imported("spec/pets.yaml", "--root", ".")
        self.write("spec/pets.yaml", PETS.replace("schemas/pet.yaml", "pipe.yaml"))
        self.assertIn("not a regular file", self.imported("spec/pets.yaml", status=1).stderr)

    def test_sources_and_other_apis_are_not_overwritten(self) -> None:
        self.write("apis/shop.json", json.dumps(app.openapi(), indent=2))
        self.assertIn("would be overwritten", self.imported("apis/shop.json", status=2).stderr)
        self.imported("spec/pets.yaml")
        self.write("spec/pets.yaml", PETS.replace("Pets", "Toys"))
        self.assertIn("describes `Pets`, not `Toys`", self.imported("spec/pets.yaml", status=2).stderr)
        self.imported("spec/pets.yaml", "--name", "pets")
