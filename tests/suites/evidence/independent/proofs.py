"""Positions (RFC 9381, ECVRF-EDWARDS25519-SHA512-TAI) and proofs of inclusion (RFC 9162)."""

from hashlib import sha256, sha512

Point = tuple[int, int, int, int]

P = 2**255 - 19
ORDER = 2**252 + 27742317777372353535851937790883648493
D = -121665 * pow(121666, -1, P) % P
IDENTITY = (0, 1, 1, 0)


def add(first: Point, second: Point) -> Point:
    (x1, y1, z1, t1), (x2, y2, z2, t2) = first, second
    a, b, c, d = (y1 - x1) * (y2 - x2), (y1 + x1) * (y2 + x2), 2 * D * t1 * t2 % P, 2 * z1 * z2
    e, f, g, h = b - a, d - c, d + c, b + a
    return e * f % P, g * h % P, f * g % P, e * h % P


def times(factor: int, point: Point) -> Point:
    if factor < 0:
        factor, point = -factor, (-point[0], point[1], point[2], -point[3])
    total = IDENTITY
    for bit in bin(factor)[2:]:
        total = add(total, total)
        total = add(total, point) if bit == "1" else total
    return total


def encode(point: Point) -> bytes:
    inverse = pow(point[2], -1, P)
    x, y = point[0] * inverse % P, point[1] * inverse % P
    return (y | (x & 1) << 255).to_bytes(32, "little")


def decode(data: bytes) -> Point | None:
    sign, y = divmod(int.from_bytes(data, "little"), 2**255)
    square = (y * y - 1) * pow(D * y * y + 1, -1, P) % P
    x = pow(square, (P + 3) // 8, P)
    if x * x % P != square:
        x = x * pow(2, (P - 1) // 4, P) % P
    if len(data) != 32 or y >= P or x * x % P != square or (x == 0 and sign):
        return None
    x = x if x & 1 == sign else P - x
    return x, y, 1, x * y % P


def is_of_low_order(point: Point) -> bool:
    return encode(times(8, point)) == encode(IDENTITY)


def vrf_output(key: bytes, alpha: bytes, pi: bytes) -> bytes | None:
    """Returns `beta`, or nothing if the proof is invalid."""

    def hashed(domain: int, *parts: bytes) -> bytes:
        return sha512(bytes([3, domain]) + b"".join(parts) + b"\0").digest()

    public, gamma, base = decode(key), decode(pi[:32]), decode(bytes([0x58] + [0x66] * 31))
    c, s = int.from_bytes(pi[32:48], "little"), int.from_bytes(pi[48:], "little")
    if len(pi) != 80 or not (public and gamma and base) or is_of_low_order(public) or s >= ORDER:
        return None
    candidates = (decode(hashed(1, key, alpha, bytes([counter]))[:32]) for counter in range(256))
    h = times(8, next(point for point in candidates if point and not is_of_low_order(point)))
    u, v = add(times(s, base), times(-c, public)), add(times(s, h), times(-c, gamma))
    is_valid = hashed(2, *map(encode, (public, h, gamma, u, v)))[:16] == pi[32:48]
    return hashed(3, encode(times(8, gamma))) if is_valid else None


def is_included(data: bytes, index: int, size: int, path: list[bytes], root: bytes) -> bool:
    if index >= size:
        return False
    last, node = size - 1, sha256(b"\0" + data).digest()
    for sibling in path:
        if last == 0:
            return False
        if index & 1 or index == last:
            node = sha256(b"\1" + sibling + node).digest()
            while index and not index & 1:
                index, last = index >> 1, last >> 1
        else:
            node = sha256(b"\1" + node + sibling).digest()
        index, last = index >> 1, last >> 1
    return last == 0 and node == root
