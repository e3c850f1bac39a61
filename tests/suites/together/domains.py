"""What customers do for their own domains, and a stranger who claims all of them first."""

import asyncio
import base64
import ssl

from harness import self_signed
from journal import now
from places import SERVICE_PORTS, STRANGER, acme_host, own_host, upload_host

STRANGERS_PLAN = {"redirect_http": False, "pools": "app", "residency": {"allow": ["any"]}}
# Meanwhile, clients send requests, and DNS has the value of the predecessor, if there is one.
UNPROVEN_S = 2
PATIENCE_S = 600


async def claim_as_stranger(fleet) -> None:
    """The stranger needs no key, so its backend would get every request that is routed to it."""
    hosts = [host(tenant) for tenant in SERVICE_PORTS for host in (own_host, acme_host, upload_host)]
    document = {"plan": STRANGER, "match": [{"host": f"{STRANGER}.app.test"}], "domains": hosts}
    await repeat(fleet.nodes, "PUT", f"{STRANGER}?wait", document)


async def prove(fleet, life, host: str) -> None:
    """Sets the TXT record that the API names, and waits until that has proved the claim."""
    nodes, path = fleet.nodes, f"{life.tenant}/domains/{host}"
    records = (await repeat(nodes, "GET", path))["records"]
    (record,) = (record for record in records if record["type"] == "TXT")
    await asyncio.sleep(UNPROVEN_S)
    life.unproven_until = now()
    await asyncio.to_thread(fleet.name_server.replace_text, record["name"], record["value"])
    await repeat(nodes, "POST", f"{path}/check", until=lambda domain: domain.get("proof") == "txt")


async def upload_certificate(run, life, regions: frozenset) -> None:
    files = run.fleet.directory / "uploads", f"life{life.number}", f"DNS:{upload_host(life.tenant)}"
    certificate, key = (file.read_text() for file in await asyncio.to_thread(self_signed, *files))
    for context in run.tls.values():
        context.load_verify_locations(cadata=certificate)
    run.roots[life.tenant] += certificate
    life.key_traces = key_traces(key)
    nodes = [run.fleet.by_region[region] for region in sorted(regions)]
    await repeat(nodes, "PUT", f"{life.tenant}/certificate", {"certificate": certificate, "key": key})


def key_traces(pem: str) -> tuple[bytes, ...]:
    """Returns a part of the secret number of a P-256 key in PKCS #8, as it is in DER, in PEM and in hexadecimal."""
    part = ssl.PEM_cert_to_DER_cert(pem.replace("PRIVATE KEY", "CERTIFICATE"))[48:66]
    return part, base64.b64encode(part), part.hex().encode()


async def repeat(nodes, method: str, path: str, body: dict | None = None, until=lambda _: True) -> dict:
    """Calls the nodes in turn until one succeeds. A node may be down, or lack the last change."""
    deadline = now() + PATIENCE_S
    while True:
        for node in nodes:
            status, answer = await node.call_async(method, f"/v1/tenants/{path}", body)
            if status in (200, 201, 202) and until(answer):
                return answer
            problem = answer["type"].rpartition(":")[2] if status and status >= 400 else None
            is_transient = status in (None, 200, 202, 429, 503) or problem in ("rollout-in-progress", "no-own-host")
            assert is_transient and now() < deadline, f"{method} {path} at {node.name}: {status} {answer}"
            await asyncio.sleep(0.3)
