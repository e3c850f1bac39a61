"""The files of the application behind the proxies, and the requests with which a browser loads its page.

The text is generated, so that every run has the same bytes. gzip shrinks the scripts to about 28 %, and the larger styles,
HTML and JSON to between 13 and 20 %. Images and fonts are random bytes, because they are compressed already.
"""

import itertools
import json
import random
import string
from collections.abc import Callable
from dataclasses import dataclass, field
from pathlib import Path

SMALL, CACHED_JSON, LIST_JSON, DOWNLOAD = "/small.json", "/assets/catalogue.json", "/api/export.json", "/download.bin"
# The bytes of the page's files. The first is the document. Only those below /assets are cacheable.
PAGE = {
    "/dashboard.html": 45_000,
    "/assets/vendor.js": 420_000, "/assets/app.js": 180_000, "/assets/charts.js": 60_000, "/assets/runtime.js": 12_000,
    "/assets/app.css": 110_000, "/assets/theme.css": 15_000, "/assets/text.woff2": 40_000,
    **{f"/assets/image-{number}.webp": size for number, size in enumerate([90_000, 35_000, 18_000, 9_000, 4_000, 2_000])},
    "/api/me.json": 600, "/api/flags.json": 2_000, "/api/notifications.json": 6_000, "/api/projects.json": 15_000,
    "/api/activity.json": 30_000, "/api/orders.json": 80_000,
}
FILES = PAGE | {SMALL: 128, CACHED_JSON: 300_000, LIST_JSON: 100_000, DOWNLOAD: 8 << 20}
COMPRESSIBLE = (".html", ".js", ".css", ".json")
COMPRESSED_BYTES_MIN = 1_024

# The page's client replaces each `{random}` with 26 characters that are new for each visit.
COOKIES = "; ".join([
    "session=" + "{random}" * 8, "csrf={random}{random}", "device={random}", "locale=en-GB", "theme=dark", "_ga=GA1.1.{random}",
    "_ga_stream=GS2.1.{random}{random}", "consent=necessary%3Atrue%2Cstatistics%3Atrue%2Cid%3A{random}",
    "support={random}{random}",
])
BROWSER = {
    "user-agent": "Mozilla/5.0 (Windows NT 10.0; Win64; x64) AppleWebKit/537.36 (KHTML, like Gecko) "
                  "Chrome/141.0.0.0 Safari/537.36",
    "accept": "*/*", "accept-encoding": "gzip, deflate, br, zstd", "accept-language": "en-GB,en;q=0.9,de;q=0.8",
    "sec-ch-ua": '"Google Chrome";v="141", "Not?A_Brand";v="8", "Chromium";v="141"', "sec-ch-ua-mobile": "?0",
    "sec-ch-ua-platform": '"Windows"', "sec-fetch-site": "same-origin", "sec-fetch-mode": "cors", "sec-fetch-dest": "empty",
    "referer": "https://far.test/dashboard.html?range=30d", "priority": "u=1, i", "cookie": COOKIES,
}
BROWSER_BY_SUFFIX = {
    ".html": {"accept": "text/html,application/xhtml+xml,application/xml;q=0.9,image/avif,image/webp,image/apng,*/*;q=0.8",
              "sec-fetch-mode": "navigate", "sec-fetch-dest": "document", "sec-fetch-user": "?1",
              "upgrade-insecure-requests": "1", "priority": "u=0, i"},
    ".js": {"sec-fetch-mode": "no-cors", "sec-fetch-dest": "script", "priority": "u=1"},
    ".css": {"accept": "text/css,*/*;q=0.1", "sec-fetch-mode": "no-cors", "sec-fetch-dest": "style", "priority": "u=0"},
    ".woff2": {"sec-fetch-dest": "font", "priority": "u=0"},
    ".webp": {"accept": "image/avif,image/webp,image/apng,image/svg+xml,image/*,*/*;q=0.8", "sec-fetch-mode": "no-cors",
              "sec-fetch-dest": "image", "priority": "i"},
    ".json": {"accept": "application/json"},
}


@dataclass
class Request:
    """`answer` has headers that the response must have, where `*` matches any value. Paths without a file get `SMALL`."""

    path: str = "/"
    headers: dict[str, str] = field(default_factory=dict)
    answer: dict[str, str] = field(default_factory=dict)

    def file(self, site: Path) -> Path:
        """Returns the file with the expected body."""
        return site / (self.path if self.path in FILES else SMALL).lstrip("/")


def browser_request(path: str) -> Request:
    """Returns the request for a file, whose response must be compressed if that is worthwhile."""
    is_compressed = path.endswith(COMPRESSIBLE) and FILES[path] >= COMPRESSED_BYTES_MIN
    return Request(path, BROWSER | BROWSER_BY_SUFFIX[Path(path).suffix], {"content-encoding": "*"} if is_compressed else {})


def browser_head(size: int, last_cookie: str = "last=1") -> dict[str, str]:
    """Returns a browser's headers, with as many cookies as bring them to about `size` bytes."""
    chance = random.Random(size)
    others = sum(len(f"{name}: {value}\r\n") for name, value in BROWSER.items() if name != "cookie")
    cookies = [f"c{number:03}={chance.randbytes(60).hex()}" for number in range((size - others) // 127)]
    return BROWSER | {"cookie": "; ".join([*cookies, last_cookie])}


def write(site: Path) -> None:
    text = Text()
    pieces: dict[str, Callable[[], str]] = {".html": text.element, ".js": text.statement, ".css": text.rule, ".json": text.record}
    for path, size in FILES.items():
        file = site / path.lstrip("/")
        file.parent.mkdir(parents=True, exist_ok=True)
        if file.suffix in pieces:
            content = bytearray()
            while len(content) < size:
                content += pieces[file.suffix]().encode()
            file.write_bytes(content[:size])
        else:
            file.write_bytes(text.chance.randbytes(size))


class Text:
    """Makes pieces of text from a vocabulary whose words follow Zipf's law."""

    def __init__(self) -> None:
        self.chance = random.Random(1)
        syllables = [first + vowel + last for first in "bcdfglmnprstv" for vowel in "aeiou" for last in ("", "n", "r")]
        self.words = ["".join(self.chance.choices(syllables, k=self.chance.randint(2, 4))) for _ in range(2_000)]
        self.weights = list(itertools.accumulate(1 / rank for rank in range(1, len(self.words) + 1)))

    def word(self) -> str:
        return self.chance.choices(self.words, cum_weights=self.weights)[0]

    def statement(self) -> str:
        a, b, c = self.chance.choices(string.ascii_lowercase[:12], k=3)
        name, other, number = self.word(), self.word(), self.chance.randrange(100)
        return self.chance.choice([
            f"function {a}{c}({b},{c}){{return {b}.{name}({c},{number})}}", f"if(null!=={a}&&{a}.{name}){b}={c}.{other};",
            f'const {a}={{{name}:{b},{other}:"{self.word()}"}};',
            f"for(let {a}=0;{a}<{b}.length;{a}++){c}.push({b}[{a}].{name});",
            f"this.{name}={a}=>{b}.{other}({a});", f'throw new Error("{name} {other} {self.word()}");',
            f'{a}.createElement("div",{{className:"{name}",onClick:{b}}},{c});', f"{a}=void 0==={b}.{name}?{number}:{c};",
        ])

    def rule(self) -> str:
        size, colour = self.chance.randrange(8) * 4, self.chance.choice(self.words[:12])
        declarations = ["display:flex", "align-items:center", f"margin:0 {size}px", f"padding:{size}px", f"color:var(--{colour})",
                        f"background-color:var(--{colour})", "position:relative", f"border-radius:{size}px", "font-weight:600"]
        return f".{self.word()}-{self.word()}{{{';'.join(self.chance.sample(declarations, 3))}}}"

    def element(self) -> str:
        label = " ".join(self.word() for _ in range(self.chance.randint(1, 4)))
        return (f'<li class="row row-{self.chance.choice(self.words[:6])}"><a class="link" '
                f'href="/projects/{self.chance.randrange(100_000)}"><span class="label">{label}</span></a></li>')

    def record(self) -> str:
        number = self.chance.randrange
        return json.dumps({
            "id": self.chance.randbytes(6).hex(), "name": f"{self.word()} {self.word()}", "amount": number(50_000) / 100,
            "currency": "EUR", "status": self.chance.choice(["open", "paid", "shipped"]), "tags": [self.word()],
            "owner": {"id": number(40), "role": "member"}, "archived": False,
            "updated_at": f"2026-{number(1, 13):02}-{number(1, 29):02}T{number(24):02}:{number(60):02}:00Z",
        }, separators=(",", ":")) + ","
