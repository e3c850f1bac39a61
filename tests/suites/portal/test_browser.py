"""The portal in Chromium, which can reach nothing but the nodes."""

import itertools
import json
import os
from pathlib import Path

import shop
from case import DECRYPTED_ANYWHERE, EU_ONLY, PLAN, PortalCase, write
from harness import eventually
from steps import create_application, decide, issue_key, request_access
from window import SIZES, Browser, Window

LOGO = """<svg xmlns="http://www.w3.org/2000/svg" width="32" height="32" viewBox="0 0 32 32">
<circle cx="16" cy="16" r="16" fill="#0f766e"/><path d="M11 8h10l4 10H7zM15 18h2v7h-2z" fill="#fff"/></svg>"""
BRAND = 'title = "Lamp Shop Developers"\nlogo = "brand/logo.svg"\ncolour = "#0f766e"\n'
CLIENT = "#reference [role=dialog]"
VISIT = {"type": "object", "properties": {"until": {"anyOf": [{"type": "string", "format": "date-time"}, {"type": "null"}]}}}
BOOK = shop.operation("book", "Book a visit", requestBody={"content": {"application/json": {"schema": VISIT}}})
ROOMS = {f"/room{number}": {"get": shop.operation(f"room{number}", f"Read room {number}")} for number in range(20)}
VISITS = shop.description("Visits", "1", "", {"/bookings": {"post": BOOK}} | ROOMS)
# Returns whether the status of a response is uncovered.
SHOWS_STATUS = """const status = [...document.querySelectorAll('#reference [role=dialog] a')].find(one => one.innerText.includes('401'))
const { x, y, width, height } = status.getBoundingClientRect()
return status.contains(document.elementFromPoint(x + width / 2, y + height / 2))"""
# Returns whether a paragraph with this text is within the window.
IS_ON_SCREEN = """return [...document.querySelectorAll('#reference p')].some(one => {
  const { top, bottom, height } = one.getBoundingClientRect()
  return one.textContent.trim() == TEXT && height && top >= 0 && bottom <= innerHeight
})"""


class InChromium(PortalCase):
    """Developers reach the portal in Germany and the API in the USA, from where it is relayed. Admins use the node in Ireland."""

    developers: Browser
    admins: Browser

    @classmethod
    def prepare(cls) -> None:
        write(cls.fleet.documents / "brand/logo.svg", LOGO)
        write(cls.fleet.documents / "plans/branded.toml", PLAN + BRAND)
        routes = ""
        for name, count in ("some", 200), ("many", 1000):
            write(cls.fleet.documents / f"apis/{name}.json", numbered_operations(name, count))
            routes += f'[[route]]\npath_prefix = "/{name}"\nopenapi.file = "apis/{name}.json"\n'
        write(cls.fleet.documents / "plans/large.toml", PLAN + routes)
        write(cls.fleet.documents / "apis/visits.json", json.dumps(VISITS))
        route = '[[route]]\npath_prefix = "/visits"\nopenapi.file = "apis/visits.json"\n'
        write(cls.fleet.documents / "plans/visits.toml", PLAN + route)

    @classmethod
    def setUpClass(cls) -> None:
        super().setUpClass()
        addresses = {"*.portal.test": cls.german.address, "*.api.test": cls.american.address}
        cls.developers = cls.enterClassContext(Browser(cls.certificate, addresses))
        cls.admins = cls.enterClassContext(Browser(cls.certificate, {"*.test": cls.irish.address}))

    def setUp(self) -> None:
        self.tenant = self.sign_up(plan="branded", residency=EU_ONLY | DECRYPTED_ANYWHERE)
        self.portal, self.api = (f"https://{self.tenant}.{kind}.test" for kind in ("portal", "api"))

    def window(self, role: str) -> Window:
        window = Window(self.admins if role == "admin" else self.developers)
        window.open(self.link(self.tenant, role, teams=["Checkout"]))
        self.assertIn(f"{role.title()} A", window.text("#user"))
        return window

    def assert_clean(self, window: Window, *origins: str) -> None:
        self.assertEqual((window.origins(), window.violations(), window.exceptions()), (set(origins), [], []))

    def test_developer_gets_access_calls_the_api_and_loses_access(self) -> None:
        developer, admin = self.window("developer"), self.window("admin")
        developer.fill("Search APIs", "place an order")
        developer.follow("Search")
        self.assertNotIn("Invoices", developer.text("main"))
        developer.follow("Orders")
        developer.until_shown("List the latest orders", "#reference")

        developer.follow("Applications")
        developer.fill("Name", "Web shop")
        developer.follow("Create application")
        developer.click("orders")
        developer.fill("Reason", "Customers see their orders.")
        developer.follow("Request access")
        self.assertIn("Requested", developer.text("main"))
        application = developer.path

        admin.reload_until("/access", "Customers see their orders.")
        self.assertIn("Web shop", admin.text("main"))
        admin.follow("Approve")
        developer.reload_until(application, "Granted")
        self.assertIn("Admin A", developer.text("main"))
        developer.fill("Label", "production")
        developer.follow("Issue key")
        key = developer.text("#key")

        self.until_status(key, 200)
        developer.follow("APIs")
        developer.follow("Orders")
        response = try_call(developer, key)
        self.assertIn('"path": "/v1/orders', response)
        self.assertIn(f'"x-graticule-consumer": "{application.rpartition("/")[2]}"', response)
        request_id = response.partition('"x-request-id": "')[2].partition('"')[0]

        developer.reload_until(f"/calls?request_id={request_id}", "listOrders", "tbody")
        for cell in "Web shop", "200", request_id:
            self.assertIn(cell, developer.text("tbody"))
        # The other call has shown that the key works.
        developer.reload_until("/usage", "2", "#requests")
        self.assertIn("listOrders", developer.text("main"))
        admin.reload_until("/locations", "US", 'table[aria-label="By country"]')

        admin.follow("Access")
        admin.click("Withdraw")
        admin.follow("Withdraw access")
        self.until_status(key, 403)
        developer.open("/apis/orders")
        self.assertIn("consumer-not-permitted", try_call(developer, key))
        developer.press("Escape")
        developer.follow("Sign out")
        developer.open("/applications")
        self.assertNotIn("Web shop", developer.text())

        self.assert_clean(developer, self.portal, self.api)
        self.assert_clean(admin, self.portal)

    def test_keyboard_is_enough(self) -> None:
        window = self.window("admin")
        window.enter("Applications")
        window.tab_to("Name")
        window.write("Scanner")
        window.tab_to("Team")
        window.write("Warehouse")
        window.enter("Create application")
        window.tab_to("orders")
        window.press(" ")
        window.tab_to("Reason")
        window.write("Staff look up orders.")
        window.enter("Request access")
        window.enter("Approve")
        window.enter("Issue key")
        key = window.text("#key")
        self.until_status(key, 200)

        window.enter("APIs")
        window.enter("Orders")
        window.until_shown("Test Request", "#reference")
        window.tab_to("Paste your key")
        window.write(key)
        window.tab_to("Test Request")
        window.press("Enter")
        window.until_shown("Send", CLIENT)
        window.tab_to("Send")
        window.press("Enter")
        window.until_shown('"path": "/v1/orders', CLIENT)
        window.press("Escape")

        window.enter("Keys")
        window.tab_to("Manage")
        window.press("Enter")
        window.enter("Revoke key")
        self.until_status(key, 401)
        window.enter("Sign out")
        self.assertEqual(window.text("#user"), "")

    def test_search_result_opens_in_an_api_of_any_size(self) -> None:
        self.tenant = self.sign_up(plan="large", residency=EU_ONLY)
        window = self.window("developer")
        for name in "some180", "many980":
            window.open(f"/apis?q={name}")
            window.follow(f"/{name}")
            until_on_screen(window, f"Details of {name}.")
            window.until_shown("quantity", "#reference")
        self.assertNotIn("many981", window.text("#reference"))
        window.follow("Show all operations")
        window.until_shown("many981", "#reference aside")
        until_on_screen(window, "Details of many980.")

        window.click("Open Search")
        window.until_shown("Read many", "[role=listbox]")
        window.write("Read many512")
        window.until_shown("many512", "[role=listbox] [role=option]")
        window.click("Operation:")
        until_on_screen(window, "Details of many512.")
        self.assert_clean(window, f"https://{self.tenant}.portal.test")

    def test_sample_has_a_valid_time_and_the_address_keeps_a_short_operation(self) -> None:
        self.tenant = self.sign_up(plan="visits", residency=EU_ONLY)
        window = self.window("developer")
        window.open("/apis/visits")
        window.until_shown('"until": "2030-01-31T12:00:00Z"', "#reference")
        window.resize(1280, 1400)
        window.open("/apis?q=GET+/visits/room8")
        window.follow("/room8")
        middle = "return document.elementFromPoint(innerWidth / 2, innerHeight / 2).closest('.section')?.innerText ?? ''"
        eventually("it reaches the middle of the window", lambda: window.run(middle).startswith("Read room 8"))
        eventually("the address names it", lambda: window.run("return location.hash") == "#GET/room8")

    def test_phone_shows_the_response_of_a_call(self) -> None:
        window = self.window("developer")
        window.resize(375, 667)
        window.open("/apis/orders")
        try_call(window, "wrong")
        eventually("the status is in sight", lambda: window.run(SHOWS_STATUS))

    def test_browser_refuses_inline_scripts_and_other_origins(self) -> None:
        window = self.window("developer")
        neighbour = f"https://{self.sign_up()}.api.test"
        for path in "/applications", "/apis/orders":
            window.open(path)
            outcomes = window.run(f"""
                document.body.append(Object.assign(document.createElement('script'), {{ text: 'window.hasRun = true' }}))
                const image = Object.assign(new Image(), {{ src: '{neighbour}/image' }})
                await image.decode().catch(() => {{}})
                return [!!window.hasRun, await fetch('{neighbour}/data', {{ mode: 'no-cors' }}).then(() => true, () => false)]""")
            self.assertEqual(outcomes, [False, False], path)
        expected = {"script-src-elem", "img-src", "connect-src"}
        eventually("they are reported", lambda: window.path and {one.split()[0] for one in window.violations()} == expected)

    def test_every_page_is_accessible_and_fits_a_phone(self) -> None:
        developer, admin = self.window("developer"), self.window("admin")
        for name in "applications", "keys", "usage", "calls":
            self.inspect(developer, f"{name}-empty", f"/{name}")
        self.inspect(admin, "access-empty", "/access")

        application, key = self.add_contents()
        for name in "apis", "applications", "keys", "usage", "calls":
            self.inspect(developer, name, f"/{name}")
        self.assertTrue(developer.run("return document.querySelector('img[src^=\"/logo\"]').naturalWidth"))
        self.inspect(developer, "application", application)
        developer.follow("Issue key")
        self.inspect(developer, "new-key")
        developer.open("/applications")
        developer.fill("Name", " ")
        developer.follow("Create application")
        self.assertTrue(developer.text("[role=alert]"))
        self.inspect(developer, "mistake")
        developer.open("/apis/orders")
        developer.until_shown("Test Request", "#reference")
        self.inspect(developer, "api")
        try_call(developer, key)
        self.inspect(developer, "api-call")
        self.inspect(developer, "not-found", "/applications/none")
        developer.follow("Sign out")
        self.inspect(developer, "signed-out")
        self.inspect(developer, "sign-in", "/sign-in")

        # These also have the application with the longest names.
        paths = admin.run("return [...new Set([...document.querySelectorAll('nav a')].map(link => link.pathname))]")
        self.assertLessEqual({"/access", "/domains", "/locations"}, set(paths))
        for path in set(paths) - {"/"}:
            self.inspect(admin, f"admin-{path[1:]}", path)
        self.assert_clean(developer, self.portal, self.api)
        self.assert_clean(admin, self.portal)

    def add_contents(self) -> tuple[str, str]:
        """Returns the path and a key of an application of the windows' team."""
        developer, admin = self.sign_in(self.tenant, teams=["Checkout"]), self.sign_in(self.tenant, "admin")
        application = create_application(developer, "Web shop", description="Shows customers their orders.")
        request_access(developer, application, ["orders", "invoices"], "The account page lists orders and invoices.")
        admin.submit(admin.get(application).form("Approve"), scope="orders")
        key = issue_key(developer, application, label="production", days="90")
        self.until_status(key, 200)
        paths = ["/v1/orders"] * 6 + ["/v1/orders/17"] * 3 + ["/v1/orders?limit=many", "/v1/orders/1?status=500", "/v0/orders"]
        for path, node in zip(paths, itertools.cycle(self.fleet.nodes)):
            self.request(self.tenant, path, key, node)

        word = "W" * 80
        other = self.sign_in(self.tenant, teams=[word[:60]], name=word[:60])
        wide = create_application(other, word, description=word)
        request_access(other, wide, "orders", word)
        decide(admin, word)
        self.until_status(issue_key(other, wide, label=word), 200)
        self.change("PUT", f"{self.tenant}/domains/api.lamp-shop.test")
        eventually("the last call is logged", lambda: any(word in " ".join(row) for row in admin.get("/calls").rows))
        return application, key

    def inspect(self, window: Window, name: str, path: str | None = None) -> None:
        """Checks a page, or the present one, in every look."""
        if path:
            window.open(path)
        looks = list(itertools.product(("dark", "light"), reversed(SIZES)))
        for scheme, size in looks if os.environ["SCREENSHOTS"] else []:
            window.look(scheme, size)
            window.screenshot(Path(os.environ["SCREENSHOTS"], f"{name}-{size}-{scheme}.png"))
        window.run("document.querySelectorAll('main details').forEach(details => details.open = true)")
        colours = set()
        for scheme, size in looks:
            with self.subTest(page=name, scheme=scheme, size=size):
                window.look(scheme, size)
                colours.add(window.run("return getComputedStyle(document.body).color"))
                self.assertEqual(window.overflow(), 0, "the page is too wide")
                violations = window.audit()
                self.assertFalse(violations, "\n".join(["", *violations]))
        self.assertEqual(len(colours), 2, f"{name} looks the same in light and dark")

    def until_status(self, key: str, status: int) -> None:
        """A change does not wait for a node that a busy machine has made look dead."""
        eventually(f"the key gets {status}", lambda: self.request(self.tenant, "/v1/orders", key, self.american).status == status)


def try_call(window: Window, key: str) -> str:
    """Calls the first operation of the present page, and returns the response as it is shown."""
    window.fill("Paste your key", key)
    window.click("Test Request")
    window.click("Send")
    window.until_shown("}", f"{CLIENT} .cm-content")
    assert key not in window.run("return JSON.stringify([localStorage, sessionStorage])"), "the key is saved"
    return window.text(CLIENT)


def until_on_screen(window: Window, text: str) -> None:
    eventually(f"{text!r} is on the screen", lambda: window.run(f"const TEXT = {json.dumps(text)}; {IS_ON_SCREEN}"))


def numbered_operations(name: str, count: int) -> str:
    """Returns a description with 20 operations for each tag."""
    body = {"content": {"application/json": {"schema": {"$ref": "#/components/schemas/Order"}}}}
    paths = {}
    for number in range(count):
        word = f"{name}{number}"
        more = {"description": f"Details of {word}.", "tags": [f"Größe {number // 20}"], "requestBody": body}
        paths[f"/{word}/{{id}}"] = {"parameters": [shop.ORDER_ID], "post": shop.operation(word, f"Read {word}", **more)}
    return json.dumps(shop.description(name, "1", "", paths) | {"components": {"schemas": {"Order": shop.ORDER}}})
