"""A client that keeps cookies, follows redirects and submits forms, as a browser without scripts does."""

import socket
import ssl
from collections.abc import Mapping
from http.client import HTTPConnection
from http.cookies import SimpleCookie
from urllib.parse import urlencode, urljoin, urlsplit

from harness import TIMEOUT_S, Node
from page import Form, Page

REDIRECTS_MAX = 10
# Stands for the origin of the visited site.
OWN = "own"

Values = Mapping[str, str | list[str] | None]


class Visitor:
    """Visits `origin` at `node`, which can be changed at any time."""

    def __init__(self, origin: str, node: Node, tls: ssl.SSLContext | None) -> None:
        self.origin = origin
        self.node = node
        self.tls = tls
        self.cookies: dict[str, str] = {}

    def get(self, target: str, follow: bool = True, headers: Mapping[str, str] | None = None) -> Page:
        """`target` is a path, or a URL of the origin."""
        page = self.send("GET", target.removeprefix(self.origin), headers=headers)
        return self.follow(page) if follow else page

    def click(self, page: Page, text: str) -> Page:
        """Follows the link with this text, or else the first that contains it."""
        found = [href for label, href in page.links if label == text] or [href for label, href in page.links if text in label]
        assert found, f"no link {text!r} in {page}"
        return self.get(found[0])

    def submit(self, form: Form, /, origin: str | None = OWN, follow: bool = True, **values: str | list[str] | None) -> Page:
        """Changes some fields of a form, removes those that are None, and sends it."""
        fields = form.fields | values
        if form.method == "GET":
            return self.get(f"{urlsplit(form.action).path}?{encoded(fields)}", follow)
        return self.post(form.action, fields, origin, follow)

    def post(self, path: str, fields: Values, origin: str | None = OWN, follow: bool = True) -> Page:
        headers = {"content-type": "application/x-www-form-urlencoded"}
        if origin is not None:
            headers["origin"] = self.origin if origin == OWN else origin
        page = self.send("POST", path, encoded(fields).encode(), headers)
        return self.follow(page) if follow else page

    def follow(self, page: Page) -> Page:
        """Follows redirects until one leaves the origin."""
        for _ in range(REDIRECTS_MAX):
            url = urljoin(self.origin + page.path, page.headers.get("location", ""))
            if page.status not in (302, 303) or not url.startswith(f"{self.origin}/"):
                return page
            page = self.send("GET", url.removeprefix(self.origin))
        raise RuntimeError(f"too many redirects: {page}")

    def send(self, method: str, path: str, body: bytes | None = None, headers: Mapping[str, str] | None = None) -> Page:
        """Sends one request on a new connection."""
        path = path.partition("#")[0]
        cookies = "; ".join(f"{name}={value}" for name, value in self.cookies.items())
        site = urlsplit(self.origin)
        connection = HTTPConnection(site.netloc)
        connection.sock = socket.create_connection((self.node.address, site.port or (443 if self.tls else 80)), TIMEOUT_S)
        try:
            connection.sock.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
            if self.tls:
                connection.sock = self.tls.wrap_socket(connection.sock, server_hostname=site.hostname)
            connection.request(method, path, body, ({"cookie": cookies} if cookies else {}) | dict(headers or {}))
            response = connection.getresponse()
            page = Page(response.status, path, response.headers, response.read())
        finally:
            connection.close()
        for line in page.headers.get_all("set-cookie", []):
            for name, cookie in SimpleCookie(line).items():
                self.cookies[name] = cookie.value
                if cookie["max-age"] == "0":
                    del self.cookies[name]
        return page


def encoded(fields: Values) -> str:
    return urlencode({name: value for name, value in fields.items() if value is not None}, doseq=True)
