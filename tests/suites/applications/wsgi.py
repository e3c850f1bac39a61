"""A WSGI application for gunicorn. It responds with the port of the connection.

The response at /broken then waits for a request to /break, and fails.
"""

import threading

failures = threading.Semaphore(0)


def application(environ, start_response):
    environ["wsgi.input"].read()
    start_response("200 OK", [("content-type", "text/plain")])
    yield environ["REMOTE_PORT"].encode()
    if environ["PATH_INFO"] == "/break":
        failures.release()
    elif environ["PATH_INFO"] == "/broken":
        failures.acquire(timeout=30)
        raise ConnectionError("the database is gone")
