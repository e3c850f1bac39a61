"""Entity tags and conditional requests on routes that hide fields."""

import hashlib
import json

from backend import Backend, Call
from case import FieldsCase, encoded
from harness import Node
from messages import Request, Response, post

SHOP = """fields.response = [{ at = "/**/pin", remove = true }]
route = [{ path_prefix = "/cached", cache = true, compression = { body_bytes_min = 1 } }]"""


class Account:
    """A resource whose tag is a digest of all its values, and which demands that tag for updates."""

    def __init__(self, backend: Backend, pin: int = 1234) -> None:
        self.values: dict[str, object] = {"note": "first", "card": {"pin": pin}}
        self.resource = backend.add(self.respond)
        self.path = self.resource.path

    def tag(self) -> str:
        return f'"{hashlib.sha256(encoded(self.values)).hexdigest()}"'

    def respond(self, call: Call) -> None:
        if call.command == "GET":
            call.reply(encoded(self.values), {"etag": self.tag(), "cache-control": "public, max-age=600"})
        elif call.headers["if-match"] in (self.tag(), "*"):
            self.values |= json.loads(self.resource.requests[-1].body)
            call.begin({"etag": self.tag()}, 204)
        else:
            call.reply(b"changed", {"content-type": "text/plain"}, 412)


class Conditions(FieldsCase):
    @classmethod
    def prepare(cls) -> None:
        cls.add_tenant("shop", SHOP)

    def tag(self, path: str) -> str:
        return self.send("shop", Request(path, [("accept-encoding", "gzip")]), self.irish).headers["etag"]

    def update(self, path: str, tag: str, node: Node, condition: str = "if-match") -> Response:
        return self.send("shop", post({"note": node.name}, target=path, method="PUT", headers=[(condition, tag)]), node)

    def test_each_tag_permits_one_update_at_any_node(self) -> None:
        for prefix in "", "/cached":
            account = Account(self.backend)
            path = prefix + account.path
            tag = self.tag(path)
            for node in self.fleet.nodes:
                response = self.update(path, f'"other", {tag}', node)
                self.assertEqual((response.status, account.values["note"]), (204, node.name))
                self.assertEqual(self.update(path, tag, node).status, 412)
                tag = response.headers["etag"]
                self.assertEqual(self.send("shop", path, node).headers["etag"], tag)
            self.assertEqual(self.update(path, f"W/{tag}", self.serving).status, 412)
            self.assertEqual(self.update(path, "*", self.serving).status, 204)

    def test_neither_tag_nor_status_depends_on_a_hidden_value(self) -> None:
        account = Account(self.backend)
        self.assertEqual(self.tag(account.path), self.tag(Account(self.backend, pin=9).path))
        for condition in "if-match", "if-none-match":
            self.assertEqual(self.update(account.path, account.tag(), self.american, condition).status, 412)
            self.assertEqual(self.send("shop", Request(account.path, [(condition, account.tag())]), self.american).status, 200)
        self.assertNotIn(account.tag(), str(account.resource.requests))

    def test_update_is_not_compared_with_a_cached_version(self) -> None:
        account = Account(self.backend)
        path = f"/cached{account.path}"
        tag = self.tag(path)
        account.values["note"] = "second"
        self.assertEqual(self.update(path, tag, self.american).status, 412)
        self.assertEqual(self.update(path, self.tag(account.path), self.american).status, 204)

    def test_failed_update_drops_the_cached_version(self) -> None:
        for node in self.serving, self.american:
            account = Account(self.backend)
            path = f"/cached{account.path}"
            for status in 412, 204:
                tag = self.send("shop", path, node).headers["etag"]
                account.values["note"] = "second"
                self.assertEqual(self.update(path, tag, node).status, status)

    def test_backend_notices_a_write_after_the_read_of_the_node(self) -> None:
        account = Account(self.backend)
        tag = self.tag(account.path)

        def interfere(call: Call) -> None:
            if call.command == "PUT":
                account.values["note"] = "second"
            account.respond(call)

        account.resource.respond = interfere
        self.assertEqual((self.update(account.path, tag, self.serving).status, account.values["note"]), (412, "second"))

    def test_version_from_the_body_is_a_tag_too(self) -> None:
        resource = self.backend.fixed(encoded({"version": 7}), {"etag": 'W/"7"'})
        self.assertEqual([self.update(resource.path, tag, self.serving).status for tag in ('W/"7"', 'W/"6"')], [200, 412])

    def test_tag_may_contain_a_comma(self) -> None:
        resource = self.backend.fixed(encoded({"version": "1,2"}), {"etag": '"1,2"'})
        for condition, status in ("if-match", 200), ("if-none-match", 412):
            self.assertEqual(self.update(resource.path, '"0", "1,2"', self.serving, condition).status, status)

    def test_redirect_takes_precedence_over_conditions(self) -> None:
        resource = self.backend.fixed(b"moved", {"location": "/new", "content-type": "text/plain"}, 308)
        response = self.update(resource.path, '"guess"', self.american)
        self.assertEqual((response.status, response.headers.get("location")), (308, "/new"))
        self.assertEqual(dict(resource.requests[-1].headers)["if-match"], '"fields-none"')

    def test_date_is_ignored_beside_a_tag(self) -> None:
        account = Account(self.backend)
        conditions = [("if-match", self.tag(account.path)), ("if-unmodified-since", "Thu, 01 Jan 2015 00:00:00 GMT")]
        self.assertEqual(self.send("shop", Request(account.path, conditions), self.serving).status, 200)
        self.assertNotIn("if-unmodified-since", dict(account.resource.requests[-1].headers))

    def test_failed_read_stops_the_write_unless_the_url_has_no_tag(self) -> None:
        for status, expected in (429, 429), (406, 412), (405, 200):
            resource = self.backend.add(lambda call, own=status: call.reply(b"{}", status=own if call.command == "GET" else 200))
            self.assertEqual(self.update(resource.path, '"7"', self.american).status, expected)
            written = [dict(request.headers)["if-match"] for request in resource.requests if request.method == "PUT"]
            self.assertEqual(written, ['"7"'] if expected == 200 else [])

    def test_node_evaluates_the_conditions_of_a_read(self) -> None:
        for prefix in "", "/cached":
            path = prefix + Account(self.backend).path
            tag = self.tag(path)
            for condition, status in [
                (("if-none-match", tag), 304),
                (("if-none-match", '"fields-0"'), 200),
                (("if-match", tag), 200),
                (("if-match", '"fields-0"'), 412),
            ]:
                for node in self.serving, self.american:
                    self.assertEqual(self.send("shop", Request(path, [condition]), node).status, status, condition)
