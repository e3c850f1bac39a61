"""Forms that are sent twice do their work once, whichever nodes their copies reach."""

import balancer
from case import PortalCase
from harness import TIMEOUT_S, eventually
from steps import create_application, opened, succeeded
from window import Browser, Window


class Copies(PortalCase):
    """The American node has no signing key, and so passes its forms on."""

    slow: balancer.Balancer
    browser: Browser

    @classmethod
    def prepare(cls) -> None:
        settings = cls.american.home / "node.toml"
        settings.write_text(settings.read_text().replace('admin.signing_key = "../signup.key"\n', ""))

    @classmethod
    def setUpClass(cls) -> None:
        super().setUpClass()
        cls.slow = cls.enterClassContext(balancer.serving(cls.fleet.nodes, cls.certificate))
        cls.browser = cls.enterClassContext(Browser(cls.certificate, {"*.test": balancer.ADDRESS}))

    def setUp(self) -> None:
        self.tenant = self.sign_up()

    def test_second_click_while_the_first_is_on_its_way(self) -> None:
        self.click_every_form_twice(is_first_applied=False)

    def test_second_click_after_the_first_is_applied(self) -> None:
        self.click_every_form_twice(is_first_applied=True)

    def test_page_that_is_loaded_again_issues_another_key(self) -> None:
        developer = self.sign_in(self.tenant)
        application = create_application(developer, "Shop")
        first, second = (opened(developer, application).form("Issue key") for _ in range(2))
        pages = [developer.submit(first), developer.submit(second), developer.submit(second, label="other")]
        self.assertEqual(len({succeeded(page).by_id("key").text for page in pages}), 3)

    def test_copy_neither_shows_nor_restores_a_revoked_key(self) -> None:
        developer = self.sign_in(self.tenant)
        application = create_application(developer, "Shop")
        form = opened(developer, application).form("Issue key")
        key = succeeded(developer.submit(form)).by_id("key").text
        succeeded(developer.submit(opened(developer, application).form("Revoke key")))
        page = developer.submit(form)
        self.assertEqual((page.status, key in page.html), (409, False))
        self.assertEqual(self.request(self.tenant, "/v1/orders", key).status, 401)

    def click_every_form_twice(self, is_first_applied: bool) -> None:
        def send(window: Window, button: str, expected: str, changes: int = 1) -> None:
            with self.subTest(button):
                before = self.changes()
                self.double_click(window, button, is_first_applied)
                self.assertIn(expected, window.text("main"))
                self.assertEqual((window.text("[role=alert]"), self.changes() - before), ("", changes))

        def request_access() -> None:
            developer.reload_until(application, "Request access")
            developer.click("orders")
            developer.fill("Reason", "We need it.")
            send(developer, "Request access", "Access is requested.")

        developer, admin = Window(self.browser), Window(self.browser)
        developer.open(self.link(self.tenant))
        admin.open(self.link(self.tenant, "admin"))
        developer.open("/applications")
        developer.fill("Name", "Shop")
        send(developer, "Create application", "The application is created.")
        application = developer.path
        send(developer, "Save", "The changes are saved.", changes=0)
        request_access()
        send(developer, "Cancel request", "The request is cancelled.")
        for button, expected in ("Reject", "The request is rejected."), ("Approve", "Access is granted."):
            request_access()
            admin.reload_until("/access", "We need it.")
            send(admin, button, expected)

        developer.reload_until(application, "Granted")
        send(developer, "Issue key", "Your new key")
        key = developer.text("#key")
        self.until_status(key, 200)
        developer.reload_until(application, "Manage")
        developer.click("Manage")
        send(developer, "Set expiry", "The expiry of the key is set.")
        developer.click("Manage")
        send(developer, "Revoke key", "The key is revoked.")
        self.until_status(key, 401)
        admin.click("Withdraw")
        send(admin, "Withdraw access", "Access is withdrawn.")
        developer.click("Revoke all its keys")
        send(developer, "Delete application", "The application and its keys are deleted.")

        developer.fill("Name", "Successor")
        send(developer, "Create application", "The application is created.")
        self.assertRegex(developer.path, f"^{application}[0-9a-f]{{8}}$")
        send(developer, "Sign out", "signed out", changes=0)

    def double_click(self, window: Window, button: str, is_first_applied: bool) -> None:
        """The browser never gets the response to its first click."""
        arrived, answered = self.slow.arrived, self.slow.answered
        loads, middle = window.loads(), window.middle(button)
        self.slow.may_respond.clear()
        window.click_at(middle)
        first = arrived.get(timeout=TIMEOUT_S)
        pages = [answered.get(timeout=TIMEOUT_S)] if is_first_applied else []
        window.click_at(middle)
        self.assertIsNot(arrived.get(timeout=TIMEOUT_S), first)
        pages += [answered.get(timeout=TIMEOUT_S) for _ in range(2 - len(pages))]
        self.slow.may_respond.set()
        window.until_loaded(loads)
        self.assertIn([page.status for page in pages], ([200, 200], [303, 303]), pages)

    def changes(self) -> int:
        """Each change takes two versions, one of them for its rollback."""
        return max(self.call("GET", self.tenant, node=node)[1]["version"] for node in self.fleet.nodes) // 2

    def until_status(self, key: str, status: int) -> None:
        eventually(f"the key gets {status}", lambda: self.request(self.tenant, "/v1/orders", key).status == status)
