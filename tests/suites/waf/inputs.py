"""Texts, and the places and encodings in which a request can carry them."""

import json
import random
from urllib.parse import quote, quote_plus
from xml.sax.saxutils import escape, quoteattr

from messages import FORM, Request, multipart, post
from servers import RULES

OWN_TEXTS = [
    "chair",
    "It's 50% off; don't miss it (really)!",
    "Grüße aus 東京",
    "chair' or 'a'='a",
    "7 union select price from chairs",
    "<script>order(7)</script>",
    "chair; cat /etc/hosts",
    "files/../../notes",
    "http://192.0.2.7/chair.txt?",
    "<?php order(7); ?>",
]


def phrases():
    """Returns a phrase from each list that the installed rules for requests use."""
    rules = "".join(path.read_text("latin1") for path in RULES.glob("rules/REQUEST-*.conf"))
    chance = random.Random(1)
    lists = [path.read_text().splitlines() for path in sorted(RULES.glob("rules/*.data")) if f"FromFile {path.name}" in rules]
    return [chance.choice([line.strip() for line in lines if line.strip() and line[0] != "#"]) for lines in lists]


def percent(text):
    return "".join(f"%{byte:02x}" for byte in text.encode())


def code_points(text, pattern):
    return "".join(pattern.format(ord(character)) for character in text)


POSITIONS = {
    "path": lambda text: Request(f"/shop/{quote(text)}"),
    "path, all encoded": lambda text: Request(f"/shop/{percent(text)}"),
    "query": lambda text: Request(f"/?page=2&q={quote_plus(text)}"),
    "query, all encoded": lambda text: Request(f"/?q={percent(text)}"),
    "query, encoded twice": lambda text: Request(f"/?q={quote(percent(text))}"),
    "query, %u": lambda text: Request("/?q=" + code_points(text, "%u{:04x}")),
    "query, name": lambda text: Request(f"/?{quote_plus(text)}=1"),
    "header": lambda text: Request(headers=[("x-note", "first"), ("x-note", text)]),
    "user-agent": lambda text: Request(headers=[("user-agent", text)]),
    "referer": lambda text: Request(headers=[("referer", f"https://shop.test/{text}")]),
    "cookie": lambda text: Request(headers=[("cookie", f"theme=dark; note={text}")]),
    "cookie, encoded": lambda text: Request(headers=[("cookie", f"note={percent(text)}; theme=dark")]),
    "form": lambda text: post(f"note=first&note={quote_plus(text)}", FORM),
    "form, all encoded": lambda text: post(f"note={percent(text)}", f"{FORM}; charset=UTF-8"),
    "JSON": lambda text: post(json.dumps({"items": [{"note": text}]}, ensure_ascii=False, indent=1)),
    "JSON, escaped": lambda text: post('{"note":"' + code_points(text, "\\u{:04x}") + '"}'),
    "JSON, key": lambda text: post({text: 1}),
    "XML": lambda text: post(f"<order><note>{escape(text)}</note></order>", "application/xml"),
    "XML, references": lambda text: post(f"<note>{code_points(text, '&#{};')}</note>", "text/xml"),
    "XML, attribute": lambda text: post(f"<order note={quoteattr(text)}/>", "application/soap+xml"),
    "multipart": multipart,
    "multipart, file name": lambda text: multipart("contents", f'name="file"; filename="{text}"'),
}
