"""A window of Chromium that is used with mouse and keyboard, and notes its requests and violations of its security policy."""

import base64
import json
import os
import sys
from pathlib import Path
from typing import Any

from harness import eventually

sys.path.append(str(Path(__file__).parent.with_name("http3")))

from browser import Chromium, Tab

SIZES = {"desktop": (1280, 800), "phone": (360, 740)}
KEY_CODES = {"Tab": 9, "Enter": 13, "Escape": 27, " ": 32}
TAB_STOPS_MAX = 80

# Finds controls as a person does: by the beginning of their text or label.
CONTROLS = """
const nameOf = control => (control.labels?.[0]?.innerText || control.innerText || control.ariaLabel || control.placeholder || '').trim()
const control = name => {
  const all = [...document.querySelectorAll('a, button, input, select, summary, textarea')].filter(one => one.checkVisibility())
  return all.find(one => nameOf(one) == name) ?? all.find(one => nameOf(one).startsWith(name))
}
"""
# Returns the middle of a control once it has stopped moving.
MIDDLE = """
const found = control(NAME)
if (!found) return null
found.scrollIntoView({ block: 'center', behavior: 'instant' })
const middle = () => { const box = found.getClientRects()[0]; return { x: box.x + box.width / 2, y: box.y + box.height / 2 } }
const before = middle()
await new Promise(drawn => requestAnimationFrame(() => requestAnimationFrame(drawn)))
const { x, y } = middle()
return x == before.x && y == before.y && found.contains(document.elementFromPoint(x, y)) ? { x, y } : null
"""
AUDIT = """
const { violations, passes } = await axe.run({ preload: false, resultTypes: ['violations'] })
if (!passes.length) throw new Error('axe-core has checked nothing')
const serious = violations.filter(one => ['serious', 'critical'].includes(one.impact))
return serious.flatMap(one => one.nodes.map(node => `${one.id} at ${node.target}: ${node.failureSummary}`))
"""


class Browser(Chromium):
    """Keeps the events of its windows."""

    def __init__(self, certificate: Path, addresses: dict[str, str]) -> None:
        super().__init__(certificate, addresses, [])
        self.events: list[dict[str, Any]] = []

    def receive(self) -> dict[str, Any]:
        message = super().receive()
        if "method" in message:
            self.events.append(message)
        return message


class Window(Tab):
    """Has cookies of its own."""

    browser: Browser

    def __init__(self, browser: Browser) -> None:
        target = browser.call("Target.createTarget", url="about:blank", **browser.call("Target.createBrowserContext"))
        super().__init__(browser, browser.call("Target.attachToTarget", flatten=True, **target)["sessionId"])
        for domain in "Page", "Network", "Runtime", "Audits":
            self.call(f"{domain}.enable")
        self.call("Emulation.setFocusEmulationEnabled", enabled=True)
        self.call("Emulation.setScrollbarsHidden", hidden=True)
        self.look("light", "desktop")

    def call(self, method: str, **parameters: object) -> dict[str, Any]:
        return self.browser.call(method, self.session, **parameters)

    def events(self, method: str) -> list[dict[str, Any]]:
        return [one["params"] for one in self.browser.events if (one["method"], one.get("sessionId")) == (method, self.session)]

    def open(self, url: str) -> None:
        """`url` can be a path at the present origin."""
        if url.startswith("/"):
            url = self.run("return location.origin") + url
        loads = self.loads()
        navigation = self.call("Page.navigate", url=url)
        assert not navigation.get("errorText"), f"{url}: {navigation['errorText']}"
        self.until_loaded(loads)

    def follow(self, name: str) -> None:
        """Clicks a link or a button, and waits for the next page."""
        loads = self.loads()
        self.click(name)
        self.until_loaded(loads)

    def click(self, name: str) -> None:
        self.click_at(self.middle(name))

    def middle(self, name: str) -> dict[str, float]:
        """Scrolls to a control, and returns where to click on it."""
        script = f"const NAME = {json.dumps(name)}; {CONTROLS} {MIDDLE}"
        return eventually(f"{name!r} can be clicked on {self.path}", lambda: self.run(script))

    def click_at(self, middle: dict[str, float]) -> None:
        for kind in "mousePressed", "mouseReleased":
            self.call("Input.dispatchMouseEvent", type=kind, button="left", clickCount=1, **middle)

    def fill(self, label: str, text: str) -> None:
        self.click(label)
        self.write(text)

    def write(self, text: str) -> None:
        self.call("Input.insertText", text=text)

    def press(self, key: str) -> None:
        event = {"key": key, "windowsVirtualKeyCode": KEY_CODES[key]}
        self.call("Input.dispatchKeyEvent", type="keyDown", text={"Enter": "\r", " ": " "}.get(key, ""), **event)
        self.call("Input.dispatchKeyEvent", type="keyUp", **event)

    def tab_to(self, name: str) -> None:
        """Presses the tab key until a control has the focus, which must be visible."""
        for _ in range(TAB_STOPS_MAX):
            self.press("Tab")
            if self.run(f"{CONTROLS} return document.activeElement == control({json.dumps(name)})"):
                style = "const style = getComputedStyle(document.activeElement)"
                marks = self.run(f"{style}; return [style.outlineStyle, style.boxShadow]")
                assert marks != ["none", "none"], f"nothing shows that {name!r} has the focus"
                return
        raise AssertionError(f"the tab key does not reach {name!r} on {self.path}")

    def enter(self, name: str) -> None:
        """Like `follow`, with the keyboard."""
        self.tab_to(name)
        loads = self.loads()
        self.press("Enter")
        self.until_loaded(loads)

    def loads(self) -> int:
        return len(self.events("Page.loadEventFired"))

    def until_loaded(self, earlier_loads: int) -> None:
        while self.loads() == earlier_loads:
            self.browser.receive()

    @property
    def path(self) -> str:
        return self.run("return location.pathname")

    def text(self, selector: str = "body") -> str:
        """Returns the visible text of the first match, or nothing."""
        return " ".join(self.run(f"return document.querySelector({json.dumps(selector)})?.innerText ?? ''").split())

    def until_shown(self, text: str, selector: str = "body") -> None:
        def is_shown() -> bool:
            assert text in (shown := self.text(selector)), shown
            return True

        eventually(f"{selector} shows {text!r}", is_shown)

    def reload_until(self, url: str, text: str, selector: str = "main") -> None:
        def is_shown() -> bool:
            self.open(url)
            assert text in self.text(selector), self.text()
            return True

        eventually(f"{url} shows {text!r}", is_shown)

    def resize(self, width: int, height: int) -> None:
        self.call("Emulation.setDeviceMetricsOverride", width=width, height=height, deviceScaleFactor=1, mobile=False)

    def look(self, scheme: str, size: str) -> None:
        self.resize(*SIZES[size])
        self.call("Emulation.setEmulatedMedia", features=[{"name": "prefers-color-scheme", "value": scheme}])
        # Colours that are still changing have no defined contrast.
        self.run("""for (let running; (running = document.getAnimations().filter(one => one instanceof CSSTransition)).length; )
            running.forEach(one => one.finish())""")

    def overflow(self) -> int:
        """Returns by how many pixels the page is wider than the window."""
        return self.run("return document.documentElement.scrollWidth - document.documentElement.clientWidth")

    def audit(self) -> list[str]:
        """Returns the serious violations that axe-core finds."""
        if not self.run("return 'axe' in window"):
            self.call("Runtime.evaluate", expression=Path(os.environ["NODE_MODULES"], "axe-core/axe.min.js").read_text())
        return self.run(AUDIT)

    def screenshot(self, file: Path) -> None:
        size = self.call("Page.getLayoutMetrics")["cssContentSize"]
        picture = self.call("Page.captureScreenshot", captureBeyondViewport=True, clip=size | {"scale": 1})
        file.parent.mkdir(parents=True, exist_ok=True)
        file.write_bytes(base64.b64decode(picture["data"]))

    def origins(self) -> set[str]:
        """Returns the origins of all requests so far."""
        urls = [event["request"]["url"] for event in self.events("Network.requestWillBeSent")]
        return {"/".join(url.split("/")[:3]) for url in urls if not url.startswith(("data:", "blob:"))}

    def violations(self) -> list[str]:
        """Returns the directives of the content security policy that pages have violated."""
        issues = [event["issue"]["details"] for event in self.events("Audits.issueAdded")]
        details = [issue["contentSecurityPolicyIssueDetails"] for issue in issues if "contentSecurityPolicyIssueDetails" in issue]
        return [f"{one['violatedDirective']} {one.get('blockedURL', 'inline')}" for one in details]

    def exceptions(self) -> list[str]:
        return [str(event["exceptionDetails"]) for event in self.events("Runtime.exceptionThrown")]
