"""The published description of an API, and who may read it."""

import gzip
import json

import shop
from case import PLAN, PortalCase, write
from harness import eventually

DESCRIPTION = "/apis/pets/openapi.json"
PATHS = {
    "/zebras": {"post": shop.operation("addZebra", "Add a zebra"), "get": shop.operation("listZebras", "List zebras")},
    "/reindex": {"post": shop.operation("reindex", "Rebuild the index", **{"x-internal": True})},
    "/open": {"get": shop.operation("readHours", "Read the hours"), "put": shop.operation("setHours", "Set the hours")},
}
PETS = shop.description("Pets", "1", "Served by http://pets.internal:8000.", PATHS) | {"servers": [{"url": "http://pets.internal:8000"}]}
ROUTES = """
[[route]]
path_prefix = "/pets"
openapi.file = "apis/pets.json"
deprecated = { since = "2025-01-01", link = "https://docs.test/pets" }

[[route]]
path_prefix = "/pets/open"
access = { GET = "anyone", "*" = "consumers" }
"""


class Reference(PortalCase):
    @classmethod
    def prepare(cls) -> None:
        write(cls.fleet.documents / "apis/pets.json", json.dumps(PETS))
        write(cls.fleet.documents / "plans/private.toml", PLAN + ROUTES)
        write(cls.fleet.documents / "plans/public.toml", f"{PLAN}public_reference = true\n{ROUTES}")

    def test_description_names_the_key_exactly_where_the_gateway_demands_it(self) -> None:
        tenant = self.sign_up(plan="private")
        published = self.sign_in(tenant).get(DESCRIPTION).json()
        self.assertEqual(published["components"]["securitySchemes"]["ApiKey"]["name"], "x-api-key")
        statuses = []
        for path, item in published["paths"].items():
            for method, operation in item.items():
                statuses.append(self.request(tenant, f"/pets{path}", method=method.upper()).status)
                self.assertEqual(operation["security"], [{"ApiKey": []}] if statuses[-1] == 401 else [], f"{method} {path}")
        self.assertEqual(statuses, [401, 401, 200, 401])

    def test_pages_show_the_deprecation_and_nothing_internal(self) -> None:
        developer = self.sign_in(self.sign_up(plan="private"))
        self.assertIn(("Read about the deprecation", "https://docs.test/pets"), developer.get("/apis/pets").links)
        for path in DESCRIPTION, "/apis", "/apis?q=rebuild":
            self.assertNotRegex(developer.get(path).html, "reindex|pets.internal")
        self.assertRegex(developer.get("/apis").text, "Add a zebra.*List zebras.*Read the hours")

    def test_description_is_compressed_and_valid_at_any_node_until_it_changes(self) -> None:
        tenant = self.sign_up(plan="pro")
        self.change("PUT", f"{tenant}/apis/pets?prefix=/pets", PETS)
        developer = self.sign_in(tenant)
        plain, packed = developer.get(DESCRIPTION), developer.get(DESCRIPTION, headers={"accept-encoding": "gzip"})
        self.assertEqual(list(plain.json()["paths"]), ["/zebras", "/open"])
        self.assertEqual((packed.headers["content-encoding"], gzip.decompress(packed.body)), ("gzip", plain.body))
        condition = {"if-none-match": f'"other", {packed.headers["etag"]}'}
        developer.node = self.irish
        eventually("another node confirms it", lambda: developer.get(DESCRIPTION, headers=condition).status == 304)
        self.assertEqual(self.visitor(tenant).get(DESCRIPTION, headers=condition).status, 401)
        self.change("PUT", f"{tenant}/apis/pets?prefix=/pets", PETS | {"info": {"title": "Animals", "version": "2"}})
        eventually("it has changed", lambda: b"Animals" in developer.get(DESCRIPTION, headers=condition).body)

    def test_only_released_apis_of_a_public_reference_need_no_session(self) -> None:
        tenant, neighbour = self.sign_up(plan="public"), self.sign_up(plan="public")
        stranger, excluded = self.visitor(tenant), self.visitor(self.sign_up(plan="private"))
        for path in "/", "/apis?q=zebra", "/apis/pets", DESCRIPTION:
            self.assertEqual((stranger.get(path).status, excluded.get(path).status), (200, 401), path)
        self.assertEqual(self.visitor(neighbour).get(DESCRIPTION).json()["servers"], [{"url": f"https://{neighbour}.api.test/pets"}])
        self.assertIn(("Sign in", "/sign-in?next=/apis/pets"), stranger.get("/apis/pets").links)
        self.assertNotIn("Who still calls it", stranger.get("/apis/pets").text)
        self.assertNotIn("Next orders", stranger.get("/apis").text)
        draft = "/apis/orders-next/openapi.json"
        self.assertEqual(self.sign_in(tenant, "admin").get(draft).status, 200)
        for path in draft, "/apis/orders-next", "/apis/none", "/applications", "/keys", "/usage", "/calls", "/access", "/domains":
            self.assertEqual(stranger.get(path).status, 401, path)
