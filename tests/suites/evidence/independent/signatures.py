"""Who has signed a record."""

import json
import re
from dataclasses import dataclass
from hashlib import sha256
from itertools import pairwise
from typing import Any

from cryptography import x509
from cryptography.exceptions import InvalidSignature
from cryptography.hazmat.primitives import hashes
from cryptography.hazmat.primitives.asymmetric import ec, ed25519, padding, rsa

Json = Any


@dataclass
class Signer:
    mesh: str
    region: str
    node: str
    # When each path to a trusted CA is valid.
    validities: list[tuple[float, float]]


class Untrusted(ValueError):
    """A certificate has no path to a trusted CA."""


def require(condition: object, what: str) -> None:
    if not condition:
        raise ValueError(what)


def canonical(value: Json) -> bytes:
    return json.dumps(value, sort_keys=True, separators=(",", ":"), ensure_ascii=False).encode()


def digest(value: Json) -> str:
    return sha256(canonical(value)).hexdigest()


def signed_bytes(record: Json) -> bytes:
    return b"graticule evidence record %d\n" % (2 if "timing" in record else 1) + canonical(record)


def hash_of(record: Json) -> str:
    return sha256(signed_bytes(record)).hexdigest()


def signer_of(entry: Json, lists: list[list[str]], authorities: list[x509.Certificate]) -> Signer:
    record = entry["record"]
    written = {digest(one): one for one in lists}[record["certificates"]]
    chain = [x509.load_der_x509_certificate(bytes.fromhex(one)) for one in written]
    paths = [[*chain[:length], authority] for length in range(1, len(chain) + 1) for authority in authorities]
    validities = [validity(path) for path in paths if all(is_issued_by(*pair) for pair in pairwise(path))]
    if not any(first <= last for first, last in validities):
        raise Untrusted(record["node"])
    names = chain[0].extensions.get_extension_for_class(x509.SubjectAlternativeName).value
    [uri] = names.get_values_for_type(x509.UniformResourceIdentifier)
    found = re.fullmatch("spiffe://([^/]+)/region/([^/]+)/node/([^/]+)", uri)
    if not found or found[3] != record["node"]:
        raise ValueError("the certificate names another node")
    check_signature(chain[0], bytes.fromhex(entry["signature"]), signed_bytes(record))
    require(record["start"] <= record["end"], "a record ends before it starts")
    return Signer(found[1], found[2], found[3], validities)


def is_issued_by(certificate: x509.Certificate, issuer: x509.Certificate) -> bool:
    try:
        certificate.verify_directly_issued_by(issuer)
        return issuer.extensions.get_extension_for_class(x509.BasicConstraints).value.ca
    except (ValueError, TypeError, InvalidSignature, x509.ExtensionNotFound):
        return False


def validity(path: list[x509.Certificate]) -> tuple[float, float]:
    return max(one.not_valid_before_utc for one in path).timestamp(), min(one.not_valid_after_utc for one in path).timestamp()


def check_signature(certificate: x509.Certificate, signature: bytes, data: bytes) -> None:
    match key := certificate.public_key():
        case ed25519.Ed25519PublicKey():
            key.verify(signature, data)
        case ec.EllipticCurvePublicKey():
            algorithm = {256: hashes.SHA256(), 384: hashes.SHA384(), 521: hashes.SHA512()}[key.key_size]
            key.verify(signature, data, ec.ECDSA(algorithm))
        case rsa.RSAPublicKey():
            key.verify(signature, data, padding.PSS(padding.MGF1(hashes.SHA256()), 32), hashes.SHA256())
        case _:
            raise ValueError("unknown kind of key")
