"""Descriptions in the history: uploads through the tenant API, their lifecycle, and files of 16 MiB."""

import hashlib
import json
import secrets
from pathlib import Path
from typing import Any

from harness import Case, Fleet, Node, backend, eventually
from harness.customers import data_files, erase, until_erased
from publishing import MIB, call, description, prepare, problem, visit

YAML = b"""openapi: 3.0.3
info: {title: Pets, version: "1"}
servers: [{url: "https://pets.example/v2"}]
paths:
  /pets: {get: {operationId: listPets}}
  /cats: {get: {}}
"""


def consumer(key: str, *scopes: str) -> dict[str, Any]:
    return {"keys": [hashlib.sha256(key.encode()).hexdigest()], "scopes": scopes}


class Publication(Case):
    fleet: Fleet
    root: Path
    leader: Node
    follower: Node
    limited: Node

    @classmethod
    def setUpClass(cls) -> None:
        super().setUpClass()
        cls.enterClassContext(backend())
        cls.fleet = cls.enterClassContext(Fleet(cls.directory, ""))
        cls.leader, cls.follower, cls.limited = cls.fleet.nodes
        cls.root = prepare(cls.fleet, cls.limited)
        cls.fleet.start_history()

    def change(self, method: str, path: str, body: object = None, node: Node | None = None) -> Any:
        """Makes a change, and waits until all live nodes serve it."""

        def attempt() -> Any:
            status, answer = call(node or self.follower, method, f"{path}{'&' if '?' in path else '?'}wait", body)
            if status not in (200, 201, 202, 503):
                raise RuntimeError(f"{method} {path}: {answer}")
            assert status in (200, 201), answer
            return answer

        return eventually(f"{method} {path} is served", attempt)

    def published(self, path: str) -> tuple[str | None, str | None]:
        """Returns the text of a file, and the one before it."""
        (found,) = (found for found in json.loads(self.leader.get("/v1/history/documents")) if found["path"] == path)
        return found["text"], found["previous"]

    def test_api_is_drafted_published_replaced_and_removed(self) -> None:
        consumers = {"none": consumer("none"), "app": consumer("app", "pets"), "beta": consumer("beta", "pets", "preview")}
        self.change("PUT", "shop", {"plan": "pro", "consumers": consumers})

        def statuses(path: str) -> list[int]:
            return [visit(self.limited, "shop", path, key) for key in (None, "none", "app", "beta")]

        api = self.change("PUT", "shop/apis/pets?state=draft&scope=pets&validate=block", YAML)
        self.assertEqual((api["prefix"], api["file"]), ("/v2", "shop/uploaded-apis/pets.json"))
        self.assertEqual(statuses("/v2/pets"), [401, 403, 403, 200])
        self.assertEqual(problem(call(self.leader, "PUT", "shop/apis/pets?state=published&now", YAML)), (409, "needs-stages"))
        self.change("PUT", "shop/apis/pets?state=published", YAML)
        self.assertEqual(statuses("/v2/cats"), [401, 403, 200, 200])
        why = self.leader.admin("why", "--tenant", "shop", "--path", "/v2/pets", "--consumer", "app")
        self.assertIn("operation listPets", why)
        for method, path, status in ("GET", "/v2/dogs", 404), ("POST", "/v2/pets", 405):
            why = self.leader.admin("why", "--tenant", "shop", "--method", method, "--path", path, "--consumer", "app")
            self.assertIn(f"request-invalid (status {status})", why)
        self.assertIn("the body is empty", call(self.leader, "PUT", "shop/apis/pets?state=draft")[1]["detail"])
        self.assertIn("tenant deprecate", call(self.leader, "PUT", "shop/apis/pets?state=deprecated", YAML)[1]["detail"])

        invalid = call(self.leader, "PUT", "shop/apis/pets", YAML + b"  /dogs: {$ref: 'other.yaml'}\n")
        self.assertEqual(problem(invalid), (422, "invalid-description"))
        self.assertIn("body:7:", invalid[1]["detail"])
        self.assertEqual(problem(call(self.leader, "PUT", "shop/apis/cats?prefix=/v2/", YAML)), (409, "prefix-taken"))
        (warning, *_) = call(self.leader, "PUT", "shop/apis/pets?dry_run", description("/pets"))[1]["rollout"]["warnings"]
        self.assertRegex(warning["detail"], "^breaking: GET .*/cats")
        self.change("PUT", "shop", {"plan": "pro"})
        self.assertEqual(list(call(self.leader, "GET", "shop/apis/pets")[1]["description"]["paths"]).count("/cats"), 1)

        self.change("PUT", "shop/apis/pets", description("/pets"))
        self.assertEqual(statuses("/v2/cats"), [401, 403, 404, 404])
        self.change("DELETE", "shop/apis/pets")
        self.assertEqual((statuses("/v2/cats"), call(self.leader, "GET", "shop/apis")[1]), ([200] * 4, {"items": []}))
        eventually("the file is removed", lambda: self.published(api["file"]) == (None, None))

    def test_masks_are_compared_with_the_description_when_either_changes(self) -> None:
        def hiding(at: str) -> dict[str, Any]:
            return {"plan": "pro", "fields": {"response": [{"at": at, "remove": True}]}}

        def warnings(path: str, body: object) -> str:
            return str(call(self.leader, "PUT", f"{path}?dry_run", body)[1]["rollout"].get("warnings"))

        def refusal(path: str, body: object) -> str:
            answer = call(self.leader, "PUT", f"{path}?dry_run", body)
            self.assertEqual(problem(answer), (422, "invalid-document"), answer)
            return str(answer[1])

        schema = b"{properties: {email: {type: string}, vet: {properties: {email: {type: string}}}}}"
        text = YAML + b"  /owner: {get: {responses: {'200': {content: {application/json: {schema: %s}}}}}}\n" % schema
        self.change("PUT", "masked", hiding("/email"))
        self.assertIn("`GET /v2/owner` sends it at `/vet/email`", refusal("masked/apis/pets", text))
        self.change("PUT", "masked", hiding("/**/email"))
        self.change("PUT", "masked/apis/pets", text)
        self.assertIn("`/mail` matches nothing", refusal("masked", hiding("/mail")))
        self.assertIn("`/mail` matches nothing", warnings("masked", hiding("/mail") | {"lifts": ["fields"]}))
        self.assertNotIn("email", warnings("masked", hiding("/**/email")))

    def test_description_belongs_to_one_life_of_one_tenant(self) -> None:
        marker = secrets.token_hex(8)
        for tenant in "first", "second":
            self.change("PUT", tenant, {"plan": "pro"})
        self.assertEqual(problem(call(self.limited, "PUT", "first/apis/pets", YAML)), (403, "signer"))
        file = self.change("PUT", "first/apis/pets?now", description("/pets", title=marker))["file"]
        naming = {"plan": "pro", "route": [{"path_prefix": "/", "openapi": {"file": file}}]}
        as_page = {"plan": "pro", "respond": {"status": 200, "file": f"file:{file}"}}
        for document in naming, as_page:
            self.assertEqual(problem(call(self.leader, "PUT", "second", document)), (422, "invalid-document"))
        self.assertEqual(problem(call(self.leader, "GET", "second/apis/pets")), (404, "unknown-api"))

        self.change("DELETE", "first")
        self.assertEqual(problem(call(self.leader, "PUT", "first", naming)), (422, "invalid-document"))
        self.change("PUT", "first", {"plan": "pro"})
        self.assertEqual(problem(call(self.leader, "GET", "first/apis/pets")), (404, "unknown-api"))
        self.change("PUT", "first/apis/other?now", description("/pets", title=marker))

        def has_marker(node: Node) -> bool:
            return any(marker.encode() in data for _, data in data_files(node))

        eventually("all nodes have saved it", lambda: all(map(has_marker, self.fleet.nodes)))
        erase(self.leader, "first")
        until_erased(self.leader, "first")
        self.assertEqual([has_marker(node) for node in self.fleet.nodes], [False] * 3)

    def test_plan_names_breaking_changes_once_and_apply_leaves_uploads_alone(self) -> None:
        self.change("PUT", "kept", {"plan": "pro"})
        file = self.change("PUT", "kept/apis/pets?now", description("/pets"))["file"]
        directory = self.directory / "export"
        self.leader.admin("history", "export", directory)
        self.change("PUT", "kept/apis/pets?now", description("/cats"))
        route = 'route = [{ path_prefix = "/v1", openapi.file = "pets.json" }]\n'
        (directory / "plans/api.toml").write_text((directory / "plans/pro.toml").read_text() + route)
        for tenant in "one", "two":
            (directory / f"tenants/{tenant}.toml").write_text(f'version = 1\nid = "{tenant}"\nplan = "api"\n')
        (directory / "pets.json").write_bytes(description("/cats", "/pets", size=2 * MIB))
        self.leader.admin("apply", directory, "--key", self.root)
        self.assertIn("/cats", self.published(file)[0] or "")
        exported = (directory / file).read_bytes()
        (directory / file).write_bytes(description("/dogs"))
        with self.assertRaisesRegex(AssertionError, f"left to the tenant API: {file}"):
            self.leader.admin("apply", directory, "--key", self.root)
        (directory / file).write_bytes(exported)

        (directory / "pets.json").write_bytes(description("/pets"))
        changes = json.loads(self.leader.admin("plan", directory, "--json"))["changes"]
        (breaking,) = (change for change in changes if "breaking" in change["text"])
        self.assertEqual(breaking["subject"], "plans/api")
        self.assertRegex(breaking["text"], "GET .*/cats")

    def test_sixteen_mib_reach_all_nodes_also_one_that_was_away(self) -> None:
        self.change("PUT", "large", {"plan": "pro"})
        too_large = call(self.follower, "PUT", "large/apis/pets", description("/pets", size=16 * MIB + 1))
        self.assertEqual(problem(too_large), (413, "large-body"))
        self.limited.stop()
        self.change("PUT", "large/apis/pets?prefix=/v2&validate=block&now", description("/pets", size=16 * MIB))
        self.limited.start()
        for node in self.fleet.nodes:
            node.until("it validates", lambda node=node: visit(node, "large", "/v2/cats") == 404)
        self.limited.until("it has the description", lambda: "description" in call(self.limited, "GET", "large/apis/pets")[1])
        self.assertEqual(visit(self.limited, "large", "/v2/pets"), 200)
