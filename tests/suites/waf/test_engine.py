"""What `graticule waf install` and `graticule waf config` write, in nginx and without a node."""

import hashlib
import re
import shutil
import tarfile
from dataclasses import replace
from pathlib import Path

from case import ATTACK, SUSPECT, SUSPECT_RULES
from harness import Case, run
from messages import FORM, Request, http1, multipart, post
from servers import IS_VERSION_3, RULES, Engine, Recorder, Server

SCORE = "tx.anomaly_score_pl1" if IS_VERSION_3 else "tx.inbound_anomaly_score_pl1"


class Configuration(Case):
    @classmethod
    def setUpClass(cls):
        super().setUpClass()
        own = cls.directory / "own"
        own.mkdir()
        (own / "words.data").write_text("sofa\n")
        (own / "words.conf").write_text(f"""SecRule ARGS "@pmFromFile words.data" "id:301,phase:2,pass,setvar:'{SCORE}=+4'\"""")
        (own / "dav-before.conf").write_text("""SecAction "id:302,phase:1,pass,setvar:'tx.allowed_methods=GET POST PROPFIND'\"""")
        cls.engine = cls.enterClassContext(Engine(cls.directory / "an engine", f"--own-rules={own}"))

    def verdict(self, request, skip=None, engine=None):
        """Returns the score and the rules, or the status if there is no verdict."""
        if skip:
            request = replace(request, headers=[*request.headers, ("x-graticule-waf-skip", skip)])
        response = http1((engine or self.engine).address, "shop.test", request)
        if response.status != 302:
            return response.status
        score, ids = re.fullmatch(r"/verdict/(\d+)/r([_\d]*)", response.headers["location"]).groups()
        return int(score), [int(rule) for rule in ids.split("_")[1:]]

    def test_settings_are_not_those_of_debian(self):
        text = (self.engine.home / "rules.conf").read_text("latin1")
        self.assertEqual(re.findall(r"(?m)^Sec(\w+)Engine (.*)", text), [("Rule", "On"), ("Status", "Off"), ("Audit", "Off")])

    def test_verdict_comes_after_the_body(self):
        self.assertEqual(self.verdict(post({"file": SUSPECT})), (10, SUSPECT_RULES))

    def test_type_of_a_body_does_not_hide_it(self):
        request = post({"file": SUSPECT})
        for headers in [], [("content-type", "multipart/related")], [("content-type", "text/plain")]:
            self.assertIn(930120, self.verdict(replace(request, headers=headers), skip="920420")[1], headers)

    def test_request_that_multiplies_the_work_is_refused(self):
        document = f'<!DOCTYPE r [<!ENTITY e "{"oak " * 2500}">]><r>{"&e;" * 20}</r>'
        for request in (
            post({"k" * 2000: [1] * 100}),
            Request(headers=[("cookie", "a=1; " * 1000)]),
            post('<!DOCTYPE r [<!ENTITY e "oak">]><r>&e;</r>'.encode("utf-16"), "text/xml"),
            post('<?xml version="1.0" encoding="UTF-7"?>' + " " * 200 + document.replace("!", "+ACE-"), "text/xml"),
        ):
            self.assertEqual(self.verdict(request), 400, str(request)[:200])
        self.assertEqual(self.verdict(post({"text": "oak " * 40_000})), (0, []))
        self.assertEqual(self.verdict(post(f"<r>{'oak ' * 40_000}</r>", "text/xml")), (0, []))

    def test_every_rule_with_a_score_can_be_reported(self):
        text = (self.engine.home / "rules.conf").read_text("latin1")
        scoring = re.findall(r"(?m)^[^#\n]*setvar:'tx\.(?:inbound_)?anomaly_score_pl\d=\+", text)
        self.assertEqual(len(re.findall(r"""(?m)^SecRuleUpdateActionById \d+ "setvar:'.*'"$""", text)), len(scoring))
        # The lines of these two rules follow each other, so an unquoted value would lose the second.
        self.assertEqual(self.verdict(Request(headers=[("x-note", "/../")]))[1], [930100, 930110])

    def test_chain_is_reported_only_if_all_of_it_matches(self):
        self.assertEqual(self.verdict(Request()), (0, []))
        self.assertEqual(self.verdict(post("a=1", FORM, method="GET")), (5, [920170]))

    def test_own_rules_score_and_can_be_skipped(self):
        request = Request(f"/?q=sofa&file={SUSPECT}", method="PROPFIND")
        self.assertEqual(self.verdict(request), (14, [*SUSPECT_RULES, 301]))
        self.assertEqual(self.verdict(request, skip="930120"), (9, [932160, 301]))
        self.assertEqual(self.verdict(request, skip="301 932160"), (5, [930120]))

    def test_only_rules_with_a_score_can_be_skipped(self):
        skip = " ".join(map(str, [901200, 949060, *range(84800001, 84800030)]))
        self.assertEqual(self.verdict(post({"file": SUSPECT}), skip), (10, SUSPECT_RULES))
        self.assertEqual(self.verdict(post("{"), skip), 400)

    def test_no_request_looks_like_a_failure(self):
        for request in Request(method="TRACE"), Request(method="get"), Request("/../a"), Request("/.graticule-waf-rejected"):
            self.assertEqual(self.verdict(request), 400, request)
        # Stock rules switch themselves off for this request from loopback.
        headers = [("user-agent", "a (internal dummy connection)"), ("cookie", f"file={SUSPECT}")]
        self.assertEqual(self.verdict(Request(headers=headers)), (10, SUSPECT_RULES))

    def test_nothing_is_written(self):
        def state():
            # The time of a directory also reveals a file that has been deleted again.
            return {path: path.stat().st_mtime_ns for path in [self.engine.home, *self.engine.home.rglob("*")]}

        self.verdict(Request())
        before = state()
        upload = multipart("a b\n" * (1 << 18), 'name="file"; filename="a.txt"')
        verdicts = [self.verdict(request) for request in (ATTACK, upload, post("<a></b>", "text/xml"), Request("/%00"))]
        self.assertEqual(verdicts, [(10, SUSPECT_RULES), (0, []), 400, 400])
        self.assertEqual(state(), before)

    def test_emptied_rule_set_is_refused_and_leaves_the_engine_as_it_is(self):
        rules = shutil.copytree(RULES / "rules", self.directory / "copy")
        engine = Engine(self.directory / "second", port=8481, rules=rules)
        for path in rules.glob("REQUEST-93*"):
            path.write_text("")
        with self.assertRaisesRegex(AssertionError, "no rules in REQUEST-930"):
            Engine(engine.home, port=8481, rules=rules)
        with engine:
            self.assertEqual(self.verdict(ATTACK, engine=engine), (10, SUSPECT_RULES))

    def test_engine_without_rules_gives_no_verdict(self):
        engine = Engine(self.directory / "third", port=8482)
        path = engine.home / "rules.conf"
        text = path.read_bytes()
        setup = text[: text.index(b"# From REQUEST")]
        for damaged in b"", setup, setup + text[text.index(b"# The score exists") :]:
            path.write_bytes(damaged)
            with engine:
                self.assertEqual(self.verdict(Request(), engine=engine), 500)


class Mirror(Recorder):
    def respond(self, request: Request) -> None:
        if request.target == "/rules.tar.gz":
            self.reply(200, {}, self.server.page)
        else:
            self.reply(*{"/latest": (302, {"location": "/rules.tar.gz"})}.get(request.target, (404, {})))


class Installation(Case):
    """The archives have the rules that the other tests use."""

    def pack(self, name: str, omitted: str = "nothing") -> tuple[Path, str]:
        path = self.directory / name
        with tarfile.open(path, "w:gz", compresslevel=1) as archive:
            for file in sorted(RULES.glob("rules/*")):
                if omitted not in file.name:
                    archive.add(file, f"coreruleset/rules/{file.name}")
        return path, hashlib.sha256(path.read_bytes()).hexdigest()

    def install(self, archive: Path | str, *options: str) -> None:
        run("sh", "-c", 'umask 077; exec "$@"', "-", "graticule", "waf", "install", f"--archive={archive}", *options)

    def test_installed_rules_become_the_default_and_a_failure_keeps_them(self) -> None:
        def configure() -> str:
            run("graticule", "waf", "config", f"--out={self.directory}/default")
            return (self.directory / "default/rules.conf").read_text("latin1")

        # The mount ends with the namespace of the tests.
        run("mount", "-t", "tmpfs", "none", "/usr/local/share")
        archive, checksum = self.pack("rules.tar.gz", omitted="REQUEST-944")
        with self.assertRaisesRegex(AssertionError, f"{checksum} instead of d8acc96f"):
            self.install(archive)
        self.assertEqual(list(Path("/usr/local/share").iterdir()), [])
        self.assertIn("# From REQUEST-944", configure())

        for _ in range(2):
            self.install(archive, f"--sha256={checksum}")
        incomplete, checksum = self.pack("incomplete.tar.gz", omitted="REQUEST-942")
        with self.assertRaisesRegex(AssertionError, "no rules in REQUEST-942"):
            self.install(incomplete, f"--sha256={checksum}")
        self.assertEqual([f"# From REQUEST-{group}" in configure() for group in (942, 944)], [True, False])
        self.assertEqual(len(list(Path("/usr/local/share/graticule/crs").iterdir())), 2)
        self.assertTrue(all(path.stat().st_mode & 0o004 for path in Path("/usr/local/share").rglob("*")))

    def test_download_follows_redirects_and_replaces_no_other_rules(self) -> None:
        archive, checksum = self.pack("mirrored.tar.gz")
        out = self.directory / "downloaded"
        options = f"--sha256={checksum}", f"--out={out}"
        with Server(3000, Mirror) as mirror:
            mirror.page = archive.read_bytes()
            with self.assertRaisesRegex(AssertionError, "status 404"):
                self.install("http://127.0.0.1:3000/missing", *options)
            self.install("http://127.0.0.1:3000/latest", *options)
        with Engine(self.directory / "downloaded-engine", port=8483, rules=out) as engine:
            self.assertEqual(http1(engine.address, "shop.test", ATTACK).headers["location"], "/verdict/10/r_930120_932160")
        (self.directory / "manual/rules").mkdir(parents=True)
        with self.assertRaisesRegex(AssertionError, "has not installed"):
            self.install(archive, f"--sha256={checksum}", f"--out={self.directory}/manual")
