"""A grpcio server and its clients, with default settings.

calls.py serve PORT
calls.py watch|chat|download|upload PORT SECONDS: makes one call that pauses for so long, and prints its result.
"""

import sys
import time
from concurrent.futures import ThreadPoolExecutor

import grpc

SMALL_MESSAGES = 3000


def with_pause(seconds):
    yield b"first"
    time.sleep(float(seconds))
    yield b"second"


def small_messages():
    return (b"%d" % number for number in range(SMALL_MESSAGES))


def read_late(messages, seconds):
    time.sleep(float(seconds))
    return b"complete" if list(messages) == list(small_messages()) else b"damaged"


def serve(port):
    methods = {
        "Watch": grpc.unary_stream_rpc_method_handler(lambda seconds, _: with_pause(seconds)),
        # The head of this response is sent only after the last message of the request.
        "Chat": grpc.stream_stream_rpc_method_handler(lambda messages, _: iter(list(messages))),
        "Download": grpc.unary_stream_rpc_method_handler(lambda *_: small_messages()),
        "Upload": grpc.stream_unary_rpc_method_handler(lambda messages, _: read_late(messages, next(messages))),
    }
    server = grpc.server(ThreadPoolExecutor(16), handlers=[grpc.method_handlers_generic_handler("test", methods)])
    server.add_insecure_port(f"127.0.0.1:{port}")
    server.start()
    server.wait_for_termination()


def call(name, port, seconds):
    options = [("grpc.default_authority", "grpc.shop.test"), ("grpc.enable_http_proxy", 0)]
    with grpc.insecure_channel(f"127.0.0.1:{port}", options) as channel:
        if name == "watch":
            return b" ".join(channel.unary_stream("/test/Watch")(seconds))
        if name == "chat":
            return b" ".join(channel.stream_stream("/test/Chat")(with_pause(seconds)))
        if name == "download":
            return read_late(channel.unary_stream("/test/Download")(b""), seconds)
        return channel.stream_unary("/test/Upload")(iter([seconds, *small_messages()]))


if sys.argv[1] == "serve":
    serve(sys.argv[2])
else:
    print(call(sys.argv[1], sys.argv[2], sys.argv[3].encode()).decode())
