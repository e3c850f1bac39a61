"""A resource that responds like a file server."""

from origin import Request

MIB = 1 << 20


class File:
    """Knows If-None-Match, If-Range and one range. A test can replace `content` and `headers`."""

    def __init__(self, content: bytes, **headers: object) -> None:
        self.content = content
        self.headers = {"etag": '"1"', "accept_ranges": "bytes"} | headers

    def __call__(self, request: Request) -> None:
        content, headers = self.content, self.headers
        wanted = request.headers.get("range")
        if headers["etag"] and request.headers.get("if-none-match") == headers["etag"]:
            return request.reply(status=304, **headers)
        if (
            not wanted
            or "," in wanted
            or not headers["accept_ranges"]
            or request.headers["if-range"] not in (None, headers["etag"])
        ):
            return request.reply(content, **headers)
        span = selected(wanted, len(content))
        if not span:
            return request.reply("", 416, content_range=f"bytes */{len(content)}")
        request.head(206, content_length=len(span), content_range=content_range(span, len(content)), **headers)
        request.wfile.write(memoryview(content)[span.start : span.stop])
        return None


def selected(wanted: str, length: int) -> range:
    """Returns the positions that a value of Range selects."""
    first, last = wanted.removeprefix("bytes=").split("-")
    return range(length)[int(first) : int(last) + 1 if last else None] if first else range(length)[-int(last) :]


def content_range(span: range, length: int) -> str:
    return f"bytes {span[0]}-{span[-1]}/{length}"
