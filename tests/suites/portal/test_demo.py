"""`graticule demo --all` prints links to a portal with data in it, and commands that verify a report of evidence."""

import re
from pathlib import Path

from harness import Case, Process, eventually, run
from test_browser import try_call
from window import Browser, Window


class Demo(Case):
    output: str

    @classmethod
    def setUpClass(cls) -> None:
        super().setUpClass()
        demo = cls.enterClassContext(Process(cls.directory / "demo.log", "graticule", "demo", "--all", "--nodes-per-region", "1"))
        cls.addClassCleanup(demo.stop)
        demo.until("it is ready", lambda: "Ctrl-C" in demo.log.read_text())
        cls.output = demo.log.read_text()

    def printed(self, pattern: str) -> str:
        found = re.search(pattern, self.output)
        assert found, self.output
        return found[1]

    def test_links_open_a_portal_in_which_everything_can_be_tried(self) -> None:
        links = {role: self.printed(rf"(http://\S+/{role}) ") for role in ("developer", "admin")}
        # Chromium finds these names by itself, unless it is told to find no other.
        addresses = {"*.localhost": "127.0.0.1", "127.0.0.1": "127.0.0.1"}
        window = Window(self.enterContext(Browser(Path(self.printed(r"--cacert (\S+)")), addresses)))

        # On a busy machine, the demo prints the links before the portal is filled.
        window.reload_until(links["admin"], "Admin A", "#user")
        for operation in "getArticle", "listOrders":
            window.reload_until("/calls", operation, "tbody")
        window.follow("Applications")
        self.assertRegex(window.text("main"), "Scanner.*Web shop")
        window.follow("Access")
        self.assertIn("what is in stock", window.text("main"))
        window.follow("Approve")

        window.open(links["developer"])
        window.reload_until("/usage", "listOrders")
        window.follow("Applications")
        self.assertNotIn("Scanner", window.text("main"))
        window.follow("Web shop")
        window.follow("Issue key")
        key = window.text("#key")
        window.follow("APIs")
        window.follow("Stock")
        self.assertIn('"in_stock": 12', try_call(window, key))
        self.assertEqual((window.violations(), window.exceptions()), ([], []))

    def test_each_visit_gets_a_new_link(self) -> None:
        curl = "curl --silent --output /dev/null --write-out '%{redirect_url}' " + self.printed(r"(http://\S+/developer) ")
        first, second = (eventually("it redirects", lambda: run("sh", "-c", curl)) for _ in range(2))
        self.assertRegex(first, r"^http://lamps\.portal\.localhost:\d+/")
        self.assertNotEqual(first, second)

    def test_printed_commands_verify_a_report(self) -> None:
        commands = re.findall(r"^  (graticule evidence .*)$", self.output, re.MULTILINE)
        self.assertEqual([command.split()[2] for command in commands], ["checkpoint", "report", "verify"])
        *_, verdict = (run("sh", "-c", command) for command in commands)
        self.assertRegex(verdict, "(?i)consistent")
        for region in "eu-central", "us-east", "ap-southeast":
            self.assertIn(region, verdict)
        self.assertIn("berlin", Path(self.printed(r"--html (\S+)")).read_text())
