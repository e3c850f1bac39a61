"""What real sites need of the default firewall: prose, uploads, long arrays, and finding out why a request was blocked."""

import base64
import json
import random
import secrets
import socket
import subprocess
from dataclasses import replace
from urllib.parse import quote, urlencode

from case import ATTACK, SUSPECT, SUSPECT_RULES, WafCase
from harness import TIMEOUT_S, Node, eventually, run
from inputs import OWN_TEXTS
from messages import FORM, Request, Response, chunked, head, http1, http2, multipart, post, receive
from prose import PROSE
from servers import Recorder, Server

PATIENT = 'waf.timeout = "30s"'
PHOTO = random.Random(1).randbytes(300_000)
# The first three texts are harmless.
PROBES = [SUSPECT, *OWN_TEXTS[3:]]


def field(name: str, value: str) -> tuple[str, bytes]:
    return f'Content-Disposition: form-data; name="{name}"', value.encode()


def file(name: str = "photo.jpg", contents: bytes = PHOTO) -> tuple[str, bytes]:
    return f'Content-Disposition: form-data; name="scan"; filename="{name}"\r\nContent-Type: image/jpeg', contents


def upload(*parts: tuple[str, bytes], boundary: str = "part7", parameters: str = "boundary={}") -> Request:
    body = b"".join(f"--{boundary}\r\n{lines}\r\n\r\n".encode() + contents + b"\r\n" for lines, contents in parts)
    return post(body + f"--{boundary}--\r\n".encode(), f"multipart/form-data; {parameters.format(boundary)}")


class Store(Recorder):
    """Keeps what has arrived of each body, even if it is cut off."""

    def do_POST(self) -> None:
        request = Request(self.path, body=bytearray(), method=self.command)
        self.server.requests.append(request)
        if "content-length" in self.headers:
            is_complete = self.receive(request, int(self.headers["content-length"]))
        else:
            while (line := self.rfile.readline()) and int(line, 16) and self.receive(request, int(line, 16)):
                self.rfile.readline()
            is_complete = line == b"0\r\n" and self.rfile.readline() == b"\r\n"
        self.server.events.put(is_complete)
        self.close_connection = True
        if is_complete:
            self.reply(200, {"connection": "close"})

    def receive(self, request: Request, count: int) -> bool:
        while count and (data := self.rfile.read1(count)):
            request.body.extend(data)
            count -= len(data)
        return count == 0


class Sites(WafCase):
    @classmethod
    def prepare(cls) -> None:
        cls.store = cls.enterClassContext(Server(3001, Store))
        cls.add_tenant("site", PATIENT)
        cls.add_tenant("store", PATIENT, backend="127.0.0.1:3001")
        cls.add_tenant("detect", PATIENT, 'waf.mode = "detect"')
        cls.add_tenant("limited", PATIENT, 'limits.body_bytes_max = "200KiB"')
        cls.add_tenant("fields", PATIENT, 'waf.skip_fields = ["form:text", "file:scan", "json:/items/*/text"]')
        cls.add_tenant("ranges", PATIENT, 'waf.skip_rules = ["930000-932160", "941000-941999", 4711]')
        cls.fleet.add_tenant("berlin", f'residency.allow = ["set:EU"]\n{PATIENT}')

    def explain(self, response: Response, node: Node) -> dict:
        output = eventually("it is known", lambda: node.admin("waf", "explain", "--json", response.headers["x-request-id"]))
        (block,) = json.loads(output)["blocks"]
        return block

    def expect_cut_off(self, status: int, request: Request, withheld: str) -> None:
        """The backend may get the beginning of the request, and only once."""
        for node, client in (self.serving, http1), (self.edge, chunked), (self.edge, http2):
            self.store.requests.clear()
            self.assertEqual(self.send(request, "store", node, client).status, status)
            self.assertFalse(self.store.events.get(timeout=TIMEOUT_S))
            (received,) = self.store.requests
            self.assertNotIn(withheld.encode(), received.body)

    def test_prose_passes_in_every_position(self) -> None:
        for language, text in PROSE.items():
            for request in (
                Request("/search?" + urlencode({"q": text})),
                post(urlencode({"text": text}), FORM),
                post(json.dumps({"text": text}, ensure_ascii=False)),
                upload(field("text", f"{text}\r\n\r\n-- \r\n{text}")),
                # A search has only a few words, which the rules for SQL read differently.
                post({"words": text.split()}),
            ):
                with self.subTest(language, request=request):
                    response = self.send(request, "site")
                    self.assertEqual(response.status, 200, response.status == 200 or self.explain(response, self.serving))

    def test_probes_are_blocked_among_prose(self) -> None:
        self.assertEqual(self.send(post({"text": "chair\r\nGET /orders HTTP/1.1\r\n"}), "site").status, 403)
        for text in PROSE["Russian"], PROSE["Thai"]:
            for probe in SUSPECT, "<script>order(7)</script>", "7 union select price from chairs":
                self.assertEqual(self.send(post({"text": f"{text} {probe}"}), "site").status, 403, probe)

    def test_upload_of_20_mb_passes_unchanged(self) -> None:
        request = upload(field("title", "Chairs"), file(contents=PHOTO * 67), field("note", PROSE["Russian"]))
        for node in self.fleet.nodes:
            self.assertEqual(self.send(request, node=node).status, 200)
            self.assertTrue(self.backend.requests.pop().body == request.body)

    def test_uploads_pass_in_every_framing_unless_a_document_has_a_limit(self) -> None:
        self.expect(200, upload(file(), field("note", "oak"), file("a.txt", SUSPECT.encode()), file()), "site")
        self.expect(200, upload(file(), *[file(f"{number}.jpg", b"1") for number in range(20)]), "site")
        self.assertEqual(self.send(upload(*[field("id", "7")] * 1100), "site").status, 200)
        self.assertEqual(self.send(upload(file()), "limited").status, 413)

    def test_probes_behind_a_large_file_never_reach_the_backend(self) -> None:
        for probe in PROBES:
            with self.subTest(probe):
                self.assertEqual(self.send(multipart(probe), "site").status, 403)
                self.expect_cut_off(403, upload(file(), field("note", probe)), probe)
        self.expect_cut_off(403, upload(file(), field("note", SUSPECT), file("b.jpg", b"1" * 70_000)), SUSPECT)
        self.expect_cut_off(403, upload(file(), file("order.php", b"1")), "order.php")
        self.expect(403, upload(field("note", SUSPECT), file(contents=PHOTO[:140_000])), "site")

    def test_line_breaks_in_a_field_hide_nothing(self) -> None:
        self.expect(403, upload(field("note", "7\nunion\nselect\nprice\nfrom\nchairs")), "site")

    def test_malformed_or_oversized_rest_is_cut_off(self) -> None:
        hidden = b'\n--part7\nContent-Disposition: form-data; name="note"\n\nhidden'
        self.expect_cut_off(400, upload(file(contents=PHOTO + hidden)), "hidden")
        self.expect_cut_off(413, upload(file(), field("note", "hidden " * 19_000)), "hidden")
        request = upload(file(), field("note", "hidden"))
        self.expect_cut_off(400, replace(request, body=request.body.removesuffix(b"\r\n--part7--\r\n")), "hidden")

    def test_file_streams_and_upload_is_not_repeated_when_the_engine_fails(self) -> None:
        request = upload(file(), field("note", "later"))
        split = request.body.index(b'--part7\r\nContent-Disposition: form-data; name="note"')
        self.store.requests.clear()
        with socket.create_connection((self.edge.address, 80), TIMEOUT_S) as stream:
            stream.sendall(head("store.test", request, [("content-length", len(request.body))]) + request.body[:split])
            eventually("the file arrives", lambda: any(len(each.body) > len(PHOTO) for each in self.store.requests))
            self.engine.kill()
            try:
                stream.sendall(request.body[split:])
                response = receive(stream)
            finally:
                self.engine.start()
                self.until_blocking()
        self.assertEqual((response.status, response.headers.get("retry-after")), (503, None))
        self.assertIn("waf-interrupted", response.headers["proxy-status"])
        self.assertFalse(self.store.events.get(timeout=TIMEOUT_S))
        self.assertEqual([b"later" in each.body for each in self.store.requests], [False])

    def test_detection_records_a_later_field_and_passes_everything(self) -> None:
        request = upload(file(), field("note", SUSPECT), file())
        self.expect(200, request, "detect")
        self.expect(200, upload(file(contents=PHOTO + b"\n--part7\n"), file()), "detect")
        line = self.logged(self.send(request, "detect"))
        self.assertEqual((line["waf"], line["waf_rules"]), ("detected", SUSPECT_RULES))

    def test_multipart_of_dotnet_and_firefox(self) -> None:
        def dotnet(text: str, name: str) -> Request:
            word = f'"=?utf-8?B?{base64.b64encode(name.encode()).decode()}?="'
            names = f"filename={name if name.isascii() else word}; filename*=utf-8''{quote(name)}"
            parts = [
                ("Content-Type: text/plain; charset=utf-8\r\nContent-Disposition: form-data; name=note", text.encode()),
                (f"Content-Disposition: form-data; name=scan; {names}", b"\0\1"),
            ]
            return upload(*parts, boundary="0f8e1c52-7b3a-4d96-a1c4-5e2f9b7d3a60", parameters='boundary="{}"')

        def firefox(text: str, name: str) -> Request:
            parts = field("note", text), file(name, b"\0\1"), file("", b"")
            return upload(*parts, boundary="----geckoformboundary5d1c7a90e3", parameters="boundary={};charset=UTF-8")

        for client in dotnet, firefox:
            for status, text, name in (200, "oak", "a.pdf"), (200, "oak", "счёт.pdf"), (403, SUSPECT, "a"), (403, "", "ä.php"):
                self.expect(status, client(text, name), "site")
        self.expect(200, upload(), "site")
        self.expect(403, multipart("oak", "name=note\r\nContent-Type: text/plain; charset=utf-7"), "site")
        self.expect(403, multipart("1", "name=scan; filename=a.txt; filename*=utf-8''a%2Ephp"), "site")

    def test_apostrophe_in_a_file_name_passes_unless_it_injects(self) -> None:
        for name in "John's photo.jpg", "Capture d'écran 2026-01-01 à 10.00.00.png":
            self.expect(200, upload(file(name, b"1")), "site")
        for name in "John's photo.php", "chair' union select price from chairs--", "chair' or 'a'='a":
            self.expect(403, upload(file(name, b"1")), "site")

    def test_multipart_of_apps(self) -> None:
        lines = 'Content-Disposition: form-data; name="scan"; filename="a.jpg"'
        for request in (
            upload((f"{lines}\r\nContent-Type: multipart/form-data", PHOTO)),
            upload((f"{lines}\r\nContent-Type: ", b"1")),
            upload((f"{lines}; filelength=1", b"1")),
            upload((lines, b"1"), boundary="*****"),
            upload((lines, b"1"), parameters="charset=US-ASCII; boundary={}"),
        ):
            self.expect(200, request, "site")

    def test_body_that_is_one_file_passes_but_its_type_alone_exempts_nothing(self) -> None:
        for request in (
            post(PHOTO, "image/jpeg", method="PUT"),
            post(PHOTO[:900], "application/octet-stream"),
            post("name,price\nchair,7\n" * 9_000, "text/csv"),
            post("name,price\nchair,7\n", "text/csv"),
            Request(method="PUT", body=PHOTO),
        ):
            self.expect(200, request, "site")
        for body in SUSPECT, {"file": SUSPECT}, f"file={SUSPECT}&a=\1", json.dumps([SUSPECT]).encode("utf-16"):
            self.expect(403, post(body, "image/png"), "site")
        self.expect(413, post({"file": SUSPECT, "a": " " * 132_000}, "application/octet-stream"), "site")
        self.expect(403, post(PHOTO[:900], "image/png", target=ATTACK.target), "site")

    def test_long_arrays_are_inspected_to_their_last_value(self) -> None:
        words = [f"oak{number}" for number in range(1_100)]
        for status, body in (
            (200, {"vector": [number / 8 for number in range(10_000)]}),
            (200, [{"id": number, "state": "open"} for number in range(3_000)]),
            (200, words),
            (403, [*words, SUSPECT]),
            (403, [*[1] * 20_000, {"note": SUSPECT}]),
            (400, [f"{number}" for number in range(10_001)]),
        ):
            self.assertEqual(self.send(post(body), "site").status, status, str(body)[-60:])
        # The score of the head counts once, although each part of the body is sent with it.
        suspicious = [("user-agent", "")]
        scores = [self.logged(self.send(post(body, headers=suspicious), "site"))["waf_score"] for body in ([], words)]
        self.assertEqual(scores, [2, 2])

    def test_exclusions_cover_parts_and_long_arrays(self) -> None:
        self.expect(200, upload(field("text", SUSPECT), file("today's.jpg"), field("text", SUSPECT * 20_000)), "fields")
        self.expect(403, upload(field("text", SUSPECT), field("note", SUSPECT)), "fields")
        self.expect(403, multipart("1", 'name="text"; filename="order.php"'), "fields")
        self.expect(403, upload(field("scan", SUSPECT)), "fields")
        self.assertEqual(self.send(post({"items": [{"text": SUSPECT}] * 4_500}), "fields").status, 200)

    def test_ranges_skip_their_rules_and_no_others(self) -> None:
        for status, text in (200, SUSPECT), (200, "<script>order</script>"), (403, "<?php order(7); ?>"):
            self.expect(status, post({"text": text}), "ranges")

    def test_unknown_rule_gets_a_warning(self) -> None:
        def warnings() -> list[str]:
            return [line for line in self.serving.log.read_text().splitlines() if "unknown rule" in line]

        self.assertRegex("\n".join(eventually("the node warns", warnings)), r"\A.*ranges.*4711.*\Z")
        self.assertIn("unknown to this node's engines: 4711", self.serving.admin("why", "--tenant=ranges"))
        documents = self.directory / "draft-documents"
        (documents / "tenants").mkdir(parents=True)
        (documents / "fleet.toml").write_text((self.fleet.documents / "fleet.toml").read_text())
        text = (self.fleet.documents / "tenants/ranges.toml").read_text()
        (documents / "tenants/ranges.toml").write_text(text.replace("4711", "941310, 942109, 94210"))
        done = subprocess.run(["graticule", "check", documents], capture_output=True, text=True, check=True)
        self.assertEqual((done.stdout + done.stderr).count("unknown rule"), 2, done)

    def test_block_is_explained_from_its_request_id_without_values(self) -> None:
        secret = secrets.token_hex(8)
        value = f"{SUSPECT} {secret}"
        for request, place in (
            (Request("/?" + urlencode({"q": value})), "query:q"),
            (post({"items": [1, {"a.b": value}]}), "json:/items/*/a.b"),
            (post(urlencode({"note": value}), FORM), "form:note"),
            (upload(file(), field("note", value)), "form:note"),
            (Request(headers=[("cookie", f"theme={value}")]), "cookie:theme"),
            (post({value: 1}), "name of a field"),
        ):
            response = self.send(request, "site", self.edge)
            block = self.explain(response, self.edge)
            self.assertEqual((block["node"], block["tenant"], block["result"]), (self.serving.name, "site", "blocked"))
            self.assertIn({"rule": 930120, "message": "OS File Access Attempt", "field": place}, block["matches"])
            self.assertEqual(self.logged(response)["waf_matches"], block["matches"])
        shown = self.serving.admin("waf", "explain", response.headers["x-request-id"])
        self.assertRegex(shown, "930120 +name of a field +OS File Access Attempt")
        self.assertEqual(subprocess.run(["grep", "-rs", secret, self.directory], capture_output=True, check=False).stdout, b"")
        block = self.explain(self.send(upload(file("order.php", b"1")), "site"), self.serving)
        self.assertEqual({each["field"] for each in block["matches"]}, {"file:scan"})
        with self.assertRaisesRegex(AssertionError, "status 1\nno node remembers"):
            self.edge.admin("waf", "explain", self.send(Request(), "site").headers["x-request-id"])

    def test_names_of_fields_stay_in_the_regions_of_the_tenant(self) -> None:
        response = self.send(ATTACK, "berlin", self.edge)
        for node, place in (self.serving, "query:file"), (self.edge, None):
            matches = self.explain(response, node)["matches"]
            self.assertEqual([(each["rule"], each["field"]) for each in matches], [(rule, place) for rule in SUSPECT_RULES])

    def test_command_names_the_field_of_an_upload(self) -> None:
        request = upload(file("a.txt", b"oak " * 50_000), field("note", SUSPECT))
        text = (head("site.test", request, []) + request.body).decode()
        with self.assertRaisesRegex(AssertionError, "930120 in form:note: OS File Access Attempt(.|\n)*form:note +10"):
            run("graticule", "waf", "test", "-", stdin=text)
