"""Sends requests to ready nodes until SIGTERM, and fails if any request fails: load.py HOST URL..."""

import http.client
import itertools
import signal
import sys
import threading
import time
from contextlib import closing


def status(url, path, host):
    try:
        with closing(http.client.HTTPConnection(url.removeprefix("http://"), timeout=20)) as connection:
            connection.request("GET", path, headers={"Host": host})
            response = connection.getresponse()
            response.read()
            return response.status
    except (OSError, http.client.HTTPException) as error:
        return error


def main(host, *urls):
    stopped, deadline = threading.Event(), time.monotonic() + 600
    signal.signal(signal.SIGTERM, lambda *_: stopped.set())
    results = []
    for url in itertools.cycle(urls):
        if stopped.is_set() or time.monotonic() > deadline:
            break
        if status(url, "/.graticule/ready", host) == 200:
            results.append((time.strftime("%T"), url, status(url, "/", host)))
        time.sleep(0.02)
    failures = [result for result in results if result[-1] != 200]
    print(f"{len(failures)} of {len(results)} requests failed", *failures[:20], sep="\n")
    return 1 if failures or len(results) < 100 else 0


sys.exit(main(*sys.argv[1:]))
