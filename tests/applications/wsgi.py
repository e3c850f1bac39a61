"""A WSGI application for gunicorn. It responds with the port of the connection; at /broken, it fails after that."""


def application(environ, start_response):
    environ["wsgi.input"].read()
    start_response("200 OK", [("content-type", "text/plain")])
    yield environ["REMOTE_PORT"].encode()
    if environ["PATH_INFO"] == "/broken":
        raise ConnectionError("the database is gone")
