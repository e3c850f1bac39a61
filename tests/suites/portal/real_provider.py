"""Runs oidc-provider, and signs in at it without a browser."""

import contextlib
import json
import ssl
from collections.abc import Iterator
from pathlib import Path
from types import SimpleNamespace
from typing import Any

from harness import Process
from visitor import Visitor

ISSUER = "https://127.0.0.1:9443"
# It needs the encoding that RFC 6749 demands before Base64.
CLIENT_SECRET = "a+b/c:d%e=f"
SIGN_IN = f"""
[portal.sign_in]
issuer = "{ISSUER}"
issuer_ca = "provider.pem"
client_id = "portal"
secret = "fleet/portal-client"
scopes = ["groups"]
claims = {{ org = "{{id}}" }}
admins.claims = {{ roles = "admin" }}
teams_claim = "groups"
"""


@contextlib.contextmanager
def serving(directory: Path, certificate: Path, callbacks: list[str], accounts: dict[str, Any]) -> Iterator[None]:
    client = {"client_id": "portal", "client_secret": CLIENT_SECRET, "redirect_uris": callbacks}
    tls = {"certificate": str(certificate), "key": str(certificate.with_suffix(".key"))}
    settings = directory / "provider.json"
    settings.write_text(json.dumps({"issuer": ISSUER, "clients": [client], "accounts": accounts} | tls))
    with Process(directory / "provider.log", "node", Path(__file__).with_name("provider.mjs"), settings) as provider:
        provider.until_listening("127.0.0.1", 9443)
        yield


def authorize(url: str, account: str, tls: ssl.SSLContext) -> str:
    """Returns the URL to which the browser would return from `url`."""
    browser = Visitor(ISSUER, SimpleNamespace(address="127.0.0.1"), tls)
    consent = browser.submit(browser.get(url).forms[0], login=account, password="any")
    return browser.submit(consent.forms[0]).headers["location"]
