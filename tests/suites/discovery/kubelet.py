"""Stands in for scheduler, kubelet, kube-proxy, load balancers and DNS. The chart's pods run their programs, others an `App`."""

import contextlib
import threading
import time
from pathlib import Path

from container import GATEWAY, Container, Job, create_bridge, has_volumes
from harness import run
from traffic import App

CONTAINERS = {"graticule": Container, "controller": Container, "bootstrap": Job, "check": Job}
LOAD_BALANCER = "192.0.2.1"
NAT = """
add table proxy
flush table proxy
add chain proxy in { type nat hook prerouting priority -100; }
add chain proxy out { type nat hook postrouting priority 100; }
add rule proxy out ct status dnat masquerade
"""


class Kubelet(contextlib.AbstractContextManager):
    def __init__(self, cluster):
        self.cluster = cluster
        self.running = {}
        self.started = 0
        self.error = None
        self.hosts = cluster.home / "hosts"
        self.hosts.touch()
        create_bridge()
        cluster.call("POST", "/api/v1/nodes", {"metadata": {"name": "machine"}})
        cluster.call("PATCH", "/api/v1/nodes/machine/status", {"status": {"addresses": [{"type": "InternalIP", "address": GATEWAY}]}})
        self.rules = ""
        self.stopped = threading.Event()
        self.thread = threading.Thread(target=self.run, daemon=True)
        self.thread.start()

    def __exit__(self, *_):
        self.stopped.set()
        self.thread.join()
        for workload in self.running.values():
            workload.close()

    def run(self):
        while not self.stopped.wait(0.3):
            try:
                pods = self.cluster.call("GET", "/api/v1/pods")["items"]
                for pod in pods:
                    self.reconcile(pod)
                self.write_hosts(pods)
                self.assign_addresses()
                self.forward_seeds()
            except OSError as error:
                # Tests stop the API server.
                if str(error) != self.error:
                    print(f"kubelet: {error}")
                self.error = str(error)

    def reconcile(self, pod):
        metadata = pod["metadata"]
        path = f"/api/v1/namespaces/{metadata['namespace']}/pods/{metadata['name']}"
        workload = self.running.get(metadata["uid"])
        if "deletionTimestamp" in metadata:
            if not workload or workload.terminate():
                self.running.pop(metadata["uid"], None)
                self.cluster.call("DELETE", path, {"gracePeriodSeconds": 0})
            return
        if "nodeName" not in pod["spec"]:
            self.cluster.call("POST", f"{path}/binding", {"metadata": {"name": metadata["name"]}, "target": {"name": "machine"}})
        if not workload:
            kind = CONTAINERS.get(pod["spec"]["containers"][0]["name"])
            if kind and not has_volumes(self.cluster, pod):
                return
            self.started += 1
            workload = kind(self.cluster, pod, self.started, self.hosts) if kind else AppPod(pod, self.started)
            self.running[metadata["uid"]] = workload
        if isinstance(workload, Job) and not workload.poll():
            phase = "Failed" if workload.child.returncode else "Succeeded"
            if phase != pod["status"]["phase"]:
                self.cluster.call("PATCH", f"{path}/status", {"status": {"phase": phase, "conditions": []}})
            return
        ready = workload.poll()
        if ready != is_ready(pod) or "podIP" not in pod["status"]:
            # An update counts `minReadySeconds` from this time, and waits for ever without it.
            condition = {"type": "Ready", "status": str(ready), "lastTransitionTime": time.strftime("%FT%TZ", time.gmtime())}
            status = {"phase": "Running", "podIP": workload.address, "conditions": [condition]}
            self.cluster.call("PATCH", f"{path}/status", {"status": status})

    def write_hosts(self, pods):
        """Publishes the names of headless Services from their EndpointSlices, as cluster DNS does."""
        if not any("subdomain" in pod["spec"] for pod in pods):
            return
        text = ""
        headless = "/apis/discovery.k8s.io/v1/endpointslices?labelSelector=service.kubernetes.io/headless"
        for item in self.cluster.call("GET", headless)["items"]:
            service = f"{item['metadata']['labels']['kubernetes.io/service-name']}.{item['metadata']['namespace']}.svc"
            for endpoint in item["endpoints"] or []:
                if endpoint["conditions"]["ready"]:
                    text += f"{endpoint['addresses'][0]} {service} {endpoint['hostname']}.{service}\n"
        if text != self.hosts.read_text():
            self.hosts.write_text(text)

    def assign_addresses(self):
        """`helm --wait` waits for the address of a load balancer."""
        for service in self.cluster.call("GET", "/api/v1/services?fieldSelector=spec.type=LoadBalancer")["items"]:
            if not service["status"]["loadBalancer"]:
                path = f"/api/v1/namespaces/{service['metadata']['namespace']}/services/{service['metadata']['name']}/status"
                self.cluster.call("PATCH", path, {"status": {"loadBalancer": {"ingress": [{"ip": LOAD_BALANCER}]}}})

    def forward_seeds(self):
        """Forwards the node port of each Service NAME-seed to the first pod."""
        rules = ""
        for service in self.cluster.call("GET", "/api/v1/services?fieldSelector=spec.type=NodePort")["items"]:
            metadata, port = service["metadata"], service["spec"]["ports"][0]
            for pod in self.workloads(Container, metadata["namespace"]):
                if pod.name == metadata["name"].removesuffix("-seed") + "-0":
                    rules += f"add rule proxy in ip daddr {GATEWAY} udp dport {port['nodePort']} dnat to {pod.address}:{port['port']}\n"
        if rules != self.rules:
            run("nft", "-f", "-", stdin=NAT + rules)
            Path("/proc/sys/net/ipv4/ip_forward").write_text("1")
            self.rules = rules

    def workloads(self, kind, namespace="shop"):
        return [each for each in list(self.running.values()) if isinstance(each, kind) and each.namespace == namespace]

    def apps(self, namespace="shop"):
        return {app.name for app in self.workloads(AppPod, namespace)}


class AppPod(App):
    def __init__(self, pod, number):
        container = pod["spec"]["containers"][0]
        self.namespace = pod["metadata"]["namespace"]
        self.address = f"10.245.1.{number}"
        self.pre_stop_s = container["lifecycle"]["preStop"]["sleep"]["seconds"]
        self.deadline = None
        self.is_ready = True
        super().__init__(self.address, container["ports"][0]["containerPort"])

    def poll(self):
        return self.is_ready

    def terminate(self):
        """Returns whether the app has ended, which it does abruptly after `preStop`."""
        self.deadline = self.deadline or time.monotonic() + self.pre_stop_s
        if time.monotonic() < self.deadline:
            return False
        self.close()
        return True


def is_ready(pod):
    return any(each["type"] == "Ready" and each["status"] == "True" for each in pod["status"].get("conditions", []))
