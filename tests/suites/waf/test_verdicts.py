"""Compares the firewall's decisions with those of an ordinary nginx that blocks with the same rules."""

import gzip
from collections import Counter

import ordinary_nginx
from case import SUSPECT, WafCase
from harness import Process
from inputs import OWN_TEXTS, POSITIONS, phrases
from messages import FORM, Request, http1, multipart, post
from servers import IS_VERSION_3, RULES

PORTS = [8001, 8002, 8003, 8004]
TRAVERSAL = "../../notes"

# What differs on purpose: a request, the status from nginx, and that from Graticule. docs/reference/waf.md has the same list.
DIFFERENCES = {
    "PUT": (post({}, method="PUT"), 403, 200),
    "PATCH": (post({}, method="PATCH"), 403, 200),
    "DELETE": (Request(method="DELETE"), 403, 200),
    "+json": (post({}, "application/merge-patch+json"), 403, 200),
    "+xml": (post("<feed/>", "application/atom+xml"), 403, 200),
    "compressed body": (post(gzip.compress(b"{}"), headers=[("content-encoding", "gzip")]), 400, 415),
    "a file as the body": (post(bytes(range(256)), "application/octet-stream"), 403, 200),
    "quoted boundary": (post(multipart("chair").body, 'multipart/form-data; boundary="part"'), 400, 200),
    "Thai text": (post({"text": "เพิ่มความสามารถ"}), 403, 200),
    "nginx drops headers with underscores": (Request(headers=[("x_note", TRAVERSAL)]), 200, 403),
    "nginx has a lower limit for headers": (Request(headers=[("x-note", "a" * 9000)]), 400, 200),
    "long keys above many values": (post({"k" * 2000: [1] * 100}), 200, 400),
    "1,000 cookies": (Request(headers=[("cookie", "; ".join(["a=1"] * 1000))]), 200, 400),
    "XML entities": (post('<!DOCTYPE r [<!ENTITY e "oak">]><r>&e;</r>', "text/xml"), 200, 400),
    "TRACE": (Request(method="TRACE"), 405, 400),
}
if IS_VERSION_3:
    DIFFERENCES["end of a line"] = post({"text": "Do not forget it\nThanks"}), 403, 200
    DIFFERENCES["body without a type"] = Request(method="POST", body=SUSPECT.encode()), 200, 403


class Verdicts(WafCase):
    @classmethod
    def prepare(cls):
        for level in range(1, 5):
            cls.add_tenant(f"level{level}", f'waf = {{ paranoia = {level}, timeout = "30s" }}')
        command = ordinary_nginx.configure(cls.directory / "nginx", RULES, 3000, PORTS)
        cls.enterClassContext(Process(cls.directory / "nginx.log", *command)).until_listening("127.0.0.1", PORTS[-1])

    def ordinary(self, request, level=1):
        return http1(("127.0.0.1", PORTS[level - 1]), f"level{level}.test", request).status

    def compare(self, request, level=1):
        status = self.ordinary(request, level)
        with self.subTest(level=level):
            self.assertIn(status, (200, 400, 403))
            self.expect(status, request, f"level{level}")
        return status

    def test_every_text_in_every_position(self):
        texts = OWN_TEXTS + phrases()
        total = Counter()
        for name, position in POSITIONS.items():
            statuses = Counter(self.compare(position(text)) for text in texts)
            self.assertTrue(statuses[200] and statuses[403], f"{name} shows nothing: {statuses}")
            total += statuses
        print(f"{len(texts)} texts in {len(POSITIONS)} positions: {dict(total)}")

    def test_higher_paranoia_levels(self):
        texts = [*OWN_TEXTS[:3], "garden chair", "chair -- oak"]
        requests = [POSITIONS[name](text) for name in ("query", "header", "cookie", "JSON") for text in texts]
        passed = [[self.compare(request, level) for request in requests].count(200) for level in range(1, 5)]
        self.assertTrue(passed[0] > passed[1] > passed[2] > passed[3] > 0, passed)

    def test_unusual_requests(self):
        for request in (
            Request(method="HEAD"),
            Request(f"/?file={SUSPECT}", method="HEAD"),
            Request(method="OPTIONS"),
            Request(method="PROPFIND"),
            Request("/backup.sql"),
            Request("/?q=%00"),
            Request("/?q=100%"),
            Request(headers=[("range", "bytes=0-9"), ("if-none-match", '"a"'), ("if-match", "*")]),
            Request(headers=[("authorization", f"Bearer {TRAVERSAL}")]),
            Request(method="POST", body=b"no type"),
            post("a=1", FORM, method="GET"),
            post(""),
            post('{"open":'),
            post(f'{{}} "{SUSPECT}"'),
            post(f'"{SUSPECT}"'),
            post("[" * 600 + "]" * 600),
            post({"file": SUSPECT}, "Application/JSON; charset=utf-8"),
            post("{}".encode("utf-16"), "application/json; charset=utf-16"),
            post("<a></b>", "text/xml"),
            post("--part\r\n", "multipart/form-data; boundary=part"),
            multipart("a" * 140_000, 'name="file"; filename="a.txt"'),
            post("hello", "text/plain"),
            post(bytes(range(256)), "application/x-protobuf"),
        ):
            self.compare(request)

    def test_intended_differences(self):
        for name, (request, ordinary, own) in DIFFERENCES.items():
            with self.subTest(name):
                self.assertEqual(self.ordinary(request), ordinary)
                self.expect(own, request, "level1")

    def test_what_only_graticule_allows_is_inspected(self):
        for method in "PUT", "PATCH", "DELETE":
            self.expect(403, post({"file": SUSPECT}, "application/vnd.api+json", method=method))
        self.expect(403, post(f"<feed>{SUSPECT}</feed>", "application/atom+xml"))
