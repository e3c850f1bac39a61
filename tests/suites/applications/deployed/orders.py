"""An application for gunicorn and uvicorn. It appends the body of each POST to the file $ORDERS, and returns it.

Its health check fails while the file $DRAINING exists.
"""

import asyncio
import os
import time
from collections.abc import Callable

ORDERS = os.open(os.environ["ORDERS"], os.O_WRONLY | os.O_APPEND | os.O_CREAT)
WORK_SECONDS = 0.01


def handle(method: str, body: bytes) -> int:
    if method != "POST":
        return 503 if os.path.exists(os.environ["DRAINING"]) else 200
    os.write(ORDERS, body + b"\n")
    return 200


def wsgi(environ: dict, start_response: Callable) -> list[bytes]:
    body = environ["wsgi.input"].read()
    status = handle(environ["REQUEST_METHOD"], body)
    time.sleep(WORK_SECONDS)
    start_response(f"{status} Status", [("content-length", str(len(body)))])
    return [body]


async def asgi(scope: dict, receive: Callable, send: Callable) -> None:
    body, message = b"", {"more_body": True}
    while message.get("more_body"):
        message = await receive()
        body += message.get("body", b"")
    status = handle(scope["method"], body)
    await asyncio.sleep(WORK_SECONDS)
    await send({"type": "http.response.start", "status": status, "headers": [(b"content-length", b"%d" % len(body))]})
    await send({"type": "http.response.body", "body": body})
