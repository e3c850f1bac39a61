"""Prints a multiple of 100 from which COUNT ports are free on loopback, for TCP and UDP: free_ports.py COUNT"""

import random
import socket
import sys


def is_free(port):
    try:
        for kind in (socket.SOCK_STREAM, socket.SOCK_DGRAM):
            with socket.socket(type=kind) as probe:
                probe.bind(("127.0.0.1", port))
    except OSError:
        return False
    return True


# These are below the ports that the kernel assigns to outgoing connections.
candidates = random.sample(range(10000, 17000, 100), 70)
print(next(first for first in candidates if all(map(is_free, range(first, first + int(sys.argv[1]))))))
