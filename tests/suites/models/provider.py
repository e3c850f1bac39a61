"""A provider that follows a script, and responses in the formats of OpenAI and Anthropic."""

import contextlib
import json
import re
import select
import socket
import threading
from dataclasses import dataclass, field
from http.server import BaseHTTPRequestHandler

from harness import TIMEOUT_S, EchoServer

# 30 input tokens, and 7 output tokens.
USAGE = {"prompt_tokens": 30, "completion_tokens": 7, "total_tokens": 37}
MESSAGE_USAGE = {"input_tokens": 30, "output_tokens": 7}
DONE = b"data: [DONE]\n\n"
# Parts of a reply: close the connection; send nothing until the node closes it.
CUT = object()
STALL = object()
LABEL = re.compile(r"^<!-- cache scope [0-9a-f]{16} -->\n?")


@dataclass
class Reply:
    """`parts` are chunks of the body, CUT, STALL, or events to wait for. Without a status, there is no head."""

    parts: list
    status: int | None = 200
    headers: dict = field(default_factory=dict)


@dataclass
class Request:
    path: str
    headers: dict
    body: bytes
    port: int
    cancelled: threading.Event = field(default_factory=threading.Event)

    @property
    def json(self):
        """The body without the labels for the prompt cache."""
        return unlabelled(json.loads(self.body))


def unlabelled(value):
    if isinstance(value, dict):
        return {key: unlabelled(member) for key, member in value.items() if not is_label(member)}
    if isinstance(value, list):
        return [unlabelled(item) for item in value if not is_label(item)]
    return LABEL.sub("", value) if isinstance(value, str) else value


def is_label(value):
    if isinstance(value, list):
        return len(value) == 1 and is_label(value[0])
    text = value.get("text") if isinstance(value, dict) else value
    return isinstance(text, str) and bool(LABEL.fullmatch(text))


class Provider(EchoServer):
    """Sends the replies in `script`, and then its name as the model's output."""

    def __init__(self, name, tls=None):
        super().__init__(("127.0.0.1", 0), Handler)
        self.name = name
        self.url = f"{'https://localhost' if tls else 'http://127.0.0.1'}:{self.server_port}/{name}/v1"
        self.script = []
        self.requests = []
        if tls:
            self.socket = tls.wrap_socket(self.socket, server_side=True, do_handshake_on_connect=False)
        threading.Thread(target=self.serve_forever, args=[None], daemon=True).start()

    def reply_to(self, request):
        with contextlib.suppress(IndexError):
            return self.script.pop(0)
        is_streamed = request.json.get("stream")
        if "/messages" in request.path:
            return stream(*message_events(text_block(self.name))) if is_streamed else whole(message(self.name))
        if "/responses" in request.path:
            return whole(response("completed"))
        return stream(*chunks(self.name)) if is_streamed else whole(completion(self.name))


class Handler(BaseHTTPRequestHandler):
    protocol_version = "HTTP/1.1"
    disable_nagle_algorithm = True

    def do_POST(self):
        headers = {name.lower(): ", ".join(self.headers.get_all(name)) for name in self.headers}
        request = Request(self.path, headers, self.rfile.read(int(headers["content-length"])), self.client_address[1])
        self.server.requests.append(request)
        reply = self.server.reply_to(request)
        if reply.status:
            self.send_response(reply.status)
            for name, value in (reply.headers | {"transfer-encoding": "chunked"}).items():
                self.send_header(name.replace("_", "-"), value)
            self.end_headers()
        for part in reply.parts:
            if part is STALL and select.select([self.connection], [], [], 2 * TIMEOUT_S)[0]:
                request.cancelled.set()
            if part in (CUT, STALL):
                self.connection.shutdown(socket.SHUT_RDWR)
                return
            if isinstance(part, threading.Event):
                part.wait(2 * TIMEOUT_S)
            else:
                self.wfile.write(b"%x\r\n%s\r\n" % (len(part), part))
        self.wfile.write(b"0\r\n\r\n")

    def log_message(self, *_):
        pass


def whole(body, status=200, **headers):
    return Reply([json.dumps(body).encode()], status, {"content-type": "application/json"} | headers)


def stream(*parts, **headers):
    return Reply(parts, 200, {"content-type": "text/event-stream; charset=utf-8"} | headers)


def failure(status, text="scripted failure", **headers):
    return whole({"error": {"message": text, "type": "scripted", "param": None, "code": "scripted"}}, status, **headers)


def data(**members):
    return f"data: {json.dumps(members, ensure_ascii=False)}\n\n".encode()


def event(kind, **members):
    return f"event: {kind}\n".encode() + data(type=kind, **members)


def completion(text, **members):
    choice = {"index": 0, "message": {"role": "assistant", "content": text}, "finish_reason": "stop"}
    return {"id": "c1", "object": "chat.completion", "created": 1, "model": "m", "choices": [choice], "usage": USAGE} | members


def chunk(delta=None, finish_reason=None, **members):
    choices = [] if delta is None else [{"index": 0, "delta": delta, "finish_reason": finish_reason}]
    return data(id="c1", object="chat.completion.chunk", created=1, model="m", choices=choices, **members)


def chunks(*texts, usage=USAGE):
    """Returns a complete stream of a chat completion, whose last three events have no text."""
    deltas = [{"role": "assistant", "content": ""}, *({"content": text} for text in texts)]
    return [*(chunk(delta, usage=None) for delta in deltas), chunk({}, "stop"), chunk(usage=usage), DONE]


def response(status, usage=MESSAGE_USAGE):
    return {"id": "resp_1", "object": "response", "created_at": 1, "model": "m", "status": status, "output": [], "usage": usage}


def message(text="", **members):
    head = {"id": "msg_1", "type": "message", "role": "assistant", "model": "m", "stop_reason": "end_turn"}
    return head | {"content": [{"type": "text", "text": text}], "usage": MESSAGE_USAGE} | members


def text_block(*texts):
    return {"type": "text", "text": ""}, [{"type": "text_delta", "text": text} for text in texts]


def tool_block(name, *pieces):
    start = {"type": "tool_use", "id": f"toolu_{name}", "name": name, "input": {}}
    return start, [{"type": "input_json_delta", "partial_json": piece} for piece in pieces]


def message_events(*blocks, stop_reason="end_turn", usage=MESSAGE_USAGE):
    """Returns a complete stream of a message, whose last three events have no text."""
    events = [event("message_start", message=message(content=[], stop_reason=None, usage=usage | {"output_tokens": 1}))]
    for index, (start, deltas) in enumerate(blocks):
        events += [event("content_block_start", index=index, content_block=start), event("ping")]
        events += [event("content_block_delta", index=index, delta=delta) for delta in deltas]
        events.append(event("content_block_stop", index=index))
    return [*events, event("message_delta", delta={"stop_reason": stop_reason}, usage=usage), event("message_stop")]
