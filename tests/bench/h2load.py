"""Generates load over HTTP/2 and TLS 1.3 with h2load, and parses its output."""

import re
from dataclasses import dataclass
from pathlib import Path

from machine import find

CIPHER = "TLS_AES_128_GCM_SHA256"
# The output of h2load for connections with the expected protocols.
SPOKEN = ["TLS Protocol: TLSv1.3", f"Cipher: {CIPHER}", "Application protocol: h2"]


@dataclass
class Front:
    """TLS and HTTP/2 in front of a chain: the authority of its certificate, and how clients share connections."""

    authority: Path
    connections: int
    streams: int


def command(chain, client, seconds):
    """Returns the command for one thread with the connections and streams that `chain` defines."""
    front = chain.front
    return [find("h2load"), "-t1", f"-c{front.connections}", f"-m{front.streams}", f"-D{seconds}s", f"--tls13-ciphers={CIPHER}",
            f"--connect-to=127.0.0.1:{chain.port}", "-H", f":authority: {chain.host}", "-H", f"x-forwarded-for: {client}",
            *(word for name, value in chain.headers.items() for word in ("-H", f"{name}: {value}")),
            f"https://{chain.host}:{chain.port}/"]


def completed(told):
    """Returns the number of successful requests, or `None` if any failed or used another protocol."""
    counts = re.search(r"(\d+) done, (\d+) succeeded, (\d+) failed, (\d+) errored, (\d+) timeout", told)
    good = re.search(r"status codes: (\d+) 2xx, 0 3xx, 0 4xx, 0 5xx", told)
    if counts is None or good is None or not all(words in told for words in SPOKEN):
        return None
    done, succeeded, *wrong = map(int, counts.groups())
    return done if done == succeeded == int(good[1]) and not any(wrong) else None
