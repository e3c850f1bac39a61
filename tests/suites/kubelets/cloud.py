"""Stands in for what a cloud adds to a cluster: volumes on demand, and network load balancers."""

import contextlib
import threading
import time
from collections.abc import Callable
from dataclasses import dataclass
from http.client import HTTPConnection
from pathlib import Path
from typing import Any

from cluster import Cluster
from harness import run
from machines import MACHINES

BALANCERS = "198.51.100"
# Those of AWS, with `externalTrafficPolicy: Local`.
CHECK_INTERVAL_S = 10.0
CHECKS_TO_CHANGE = 2


@dataclass
class Target:
    """A machine behind one load balancer."""

    is_healthy: bool = False
    contrary_checks: int = 0
    checked_at: float = 0

    def check(self, address: str, port: int) -> None:
        self.checked_at = time.monotonic()
        with contextlib.closing(HTTPConnection(address, port, timeout=2)) as connection:
            try:
                connection.request("GET", "/healthz")
                has_passed = connection.getresponse().status == 200
            except OSError:
                has_passed = False
        self.contrary_checks = 0 if has_passed == self.is_healthy else self.contrary_checks + 1
        if self.contrary_checks == CHECKS_TO_CHANGE:
            self.is_healthy, self.contrary_checks = has_passed, 0


class Cloud(contextlib.AbstractContextManager["Cloud"]):
    def __init__(self, cluster: Cluster, directory: Path) -> None:
        self.cluster = cluster
        self.directory = directory
        self.check_interval_s = CHECK_INTERVAL_S
        self.addresses: dict[str, str] = {}
        self.targets: dict[tuple[str, str], Target] = {}
        self.rules = ""
        self.stopped = threading.Event()
        run("ip", "route", "add", f"{BALANCERS}.0/24", "dev", "lan")
        metadata = {"name": "local", "annotations": {"storageclass.kubernetes.io/is-default-class": "true"}}
        storage = {"metadata": metadata, "provisioner": "cloud.example/local", "volumeBindingMode": "WaitForFirstConsumer"}
        cluster.call("POST", "/apis/storage.k8s.io/v1/storageclasses", storage)
        steps = self.provide_volumes, self.balance
        self.threads = [threading.Thread(target=self.repeat, args=(step,), daemon=True) for step in steps]
        for thread in self.threads:
            thread.start()

    def __exit__(self, *_: object) -> None:
        self.stopped.set()
        for thread in self.threads:
            thread.join()

    def repeat(self, step: Callable[[], None]) -> None:
        while not self.stopped.wait(0.3):
            try:
                step()
            except OSError as error:
                print(f"cloud: {error}")

    def provide_volumes(self) -> None:
        for claim in self.cluster.call("GET", "/api/v1/persistentvolumeclaims")["items"]:
            metadata = claim["metadata"]
            machine = metadata.get("annotations", {}).get("volume.kubernetes.io/selected-node")
            if not machine or (disk := self.directory / machine / "volumes" / metadata["uid"]).exists():
                continue
            # As on a new file system, everything belongs to root.
            (disk / "lost+found").mkdir(mode=0o700, parents=True)
            place = {"key": "kubernetes.io/hostname", "operator": "In", "values": [machine]}
            spec = {
                "accessModes": claim["spec"]["accessModes"],
                "capacity": claim["spec"]["resources"]["requests"],
                "claimRef": {key: metadata[key] for key in ("namespace", "name", "uid")},
                "local": {"path": f"/volumes/{disk.name}"},
                "nodeAffinity": {"required": {"nodeSelectorTerms": [{"matchExpressions": [place]}]}},
                "storageClassName": "local",
            }
            self.cluster.call("POST", "/api/v1/persistentvolumes", {"metadata": {"name": disk.name}, "spec": spec})

    def balance(self) -> None:
        """Sends new connections to the node ports of healthy machines, or to all if none is. Open ones stay where they are."""
        rules = ""
        for service in self.cluster.call("GET", "/api/v1/services?fieldSelector=spec.type=LoadBalancer")["items"]:
            address = self.assign_address(service)
            for machine in MACHINES.values():
                target = self.targets.setdefault((address, machine), Target())
                if time.monotonic() >= target.checked_at + self.check_interval_s:
                    target.check(machine, service["spec"]["healthCheckNodePort"])
            machines = self.healthy(address) or list(MACHINES.values())
            choice = ", ".join(f"{index}: {machine}" for index, machine in enumerate(machines))
            for port in service["spec"]["ports"]:
                match = f"ip daddr {address} {port['protocol'].lower()} dport {port['port']}"
                rules += f"add rule cloud out {match} dnat to numgen inc mod {len(machines)} map {{ {choice} }} : {port['nodePort']}\n"
        if rules != self.rules:
            chain = "add table cloud\nadd chain cloud out { type nat hook output priority -100; }\nflush table cloud\n"
            run("nft", "-f", "-", stdin=chain + rules)
            self.rules = rules

    def healthy(self, address: str) -> list[str]:
        return [machine for machine in MACHINES.values() if self.targets.get((address, machine), Target()).is_healthy]

    def assign_address(self, service: dict[str, Any]) -> str:
        metadata = service["metadata"]
        address = self.addresses.setdefault(metadata["uid"], f"{BALANCERS}.{len(self.addresses) + 1}")
        if not service["status"]["loadBalancer"]:
            path = f"/api/v1/namespaces/{metadata['namespace']}/services/{metadata['name']}/status"
            self.cluster.call("PATCH", path, {"status": {"loadBalancer": {"ingress": [{"ip": address}]}}})
        return address
