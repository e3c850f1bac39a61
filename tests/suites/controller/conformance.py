"""Runs the conformance suite of the Gateway API, with its backends in network namespaces. `.ci/suite conformance` starts it."""

import base64
import os
import re
import subprocess
import sys
import tempfile
import threading
from pathlib import Path

from cluster import ROOT
from container import create_bridge
from controlled import LISTENER, OFFICE_FLAG, OFFICE_SETTING, sites
from harness import REGIONS, Process, eventually, run, tail

TOOLS = Path(os.environ["GATEWAY_API"])
REPORT = ROOT / "docs/reference/gateway-api-conformance.yaml"
REGION = "eu-central"
# It needs an address for each Gateway that it creates.
SKIPPED = ("TLSRouteHostnameIntersection",)
# HTTPRouteMultipleGateways needs a second address for this one, which lasts as long as the suite.
SEPARATE_GATEWAY = "gateway-conformance-infra/all-namespaces"
EXTENDED = (
    "BackendTLSPolicy",
    "GRPCRouteNamedRouteRule",
    "HTTPRoute303RedirectStatusCode",
    "HTTPRoute307RedirectStatusCode",
    "HTTPRoute308RedirectStatusCode",
    "HTTPRouteBackendProtocolH2C",
    "HTTPRouteBackendProtocolWebSocket",
    "HTTPRouteBackendTimeout",
    "HTTPRouteCORS",
    "HTTPRouteDestinationPortMatching",
    "HTTPRouteHostRewrite",
    "HTTPRouteMethodMatching",
    "HTTPRouteNamedRouteRule",
    "HTTPRoutePathRedirect",
    "HTTPRoutePathRewrite",
    "HTTPRoutePortRedirect",
    "HTTPRouteQueryParamMatching",
    "HTTPRouteRequestTimeout",
    "HTTPRouteResponseHeaderModification",
    "HTTPRouteSchemeRedirect",
)


class EchoKubelet(threading.Thread):
    """Runs the suite's backend for each pod, with its variables and Secrets. Pods with other images only count as ready."""

    def __init__(self, site):
        super().__init__(daemon=True)
        self.site = site
        self.cluster = site.cluster
        self.started = set()
        self.stopped = threading.Event()
        create_bridge()
        site.cluster.call("POST", "/api/v1/nodes", {"metadata": {"name": "machine"}})

    def run(self):
        # No test begins before its pods run.
        separated = {"annotations": {LISTENER: "office"}}
        eventually("the suite has its Gateways", lambda: self.site.patch("Gateway", SEPARATE_GATEWAY, metadata=separated))
        while not self.stopped.wait(1):
            for pod in self.cluster.call("GET", "/api/v1/pods?fieldSelector=status.phase=Pending")["items"]:
                try:
                    self.start_pod(pod)
                except OSError as error:
                    # The suite creates Secrets after the pods that mount them.
                    if "/secrets/" not in str(error):
                        print(f"kubelet: {error}")

    def start_pod(self, pod):
        metadata = pod["metadata"]
        home = self.cluster.home / metadata["name"]
        home.mkdir(exist_ok=True)
        for volume in (volume["secret"] for volume in pod["spec"].get("volumes", []) if "secret" in volume):
            data = self.cluster.call("GET", f"/api/v1/namespaces/{metadata['namespace']}/secrets/{volume['secretName']}")["data"]
            for item in volume.get("items") or [{"key": key, "path": key} for key in data]:
                (home / item["path"]).write_bytes(base64.b64decode(data[item["key"]]))
        self.started.add(metadata["uid"])
        network, address = f"pod{len(self.started)}", f"10.244.0.{len(self.started)}"
        run("ip", "netns", "add", network)
        run("ip", "link", "add", network, "up", "master", "pods", "type", "veth", "peer", "name", "eth0", "netns", network)
        run("ip", "-netns", network, "-batch", "-", stdin=f"link set eth0 up\naddress add {address}/24 dev eth0\n")
        container = pod["spec"]["containers"][0]
        if "echo" in container["image"]:
            variables = {one["name"]: value(one, metadata, home) for one in container.get("env", [])}
            command = "nsenter", f"--net=/run/netns/{network}", TOOLS / "echo"
            self.cluster.enter_context(Process(home / "echo.out", *command, **variables))
        path = f"/api/v1/namespaces/{metadata['namespace']}/pods/{metadata['name']}"
        self.cluster.call("POST", f"{path}/binding", {"metadata": {"name": metadata["name"]}, "target": {"name": "machine"}})
        status = {"phase": "Running", "podIP": address, "conditions": [{"type": "Ready", "status": "True"}]}
        self.cluster.call("PATCH", f"{path}/status", {"status": status})


def value(variable, metadata, home):
    """Returns the value of a container's variable. Its files are in `home`."""
    text = variable.get("value") or metadata[variable["valueFrom"]["fieldRef"]["fieldPath"].removeprefix("metadata.")]
    return str(home / Path(text).name) if text.startswith("/") else text


def run_suite(directory, tests):
    """Prints the result of each test, and the output of those that fail. Returns whether all have passed."""
    version = re.search(r'^version = "(.*)"', (ROOT / "Cargo.toml").read_text(), re.MULTILINE)[1]
    command = [
        *(TOOLS / "suite", "-test.v", "-test.run=^TestConformance$" + (f"/^({'|'.join(tests)})$" if tests else "")),
        *("--gateway-class=graticule", "--conformance-profiles=GATEWAY-HTTP,GATEWAY-GRPC,GATEWAY-TLS"),
        *(f"--supported-features={','.join(EXTENDED)}", f"--skip-tests={','.join(SKIPPED)}"),
        # Most Gateways share their address, so the routes of one test would get the requests of another.
        *("--disable-parallel-tests", "--cleanup-base-resources=false", f"--report-output={directory}/report.yaml"),
        *("--organization=graticule", "--project=graticule", f"--version={version}"),
        *("--url=https://graticule.example", "--contact=https://graticule.example"),
    ]
    lines = {}
    current = lines.setdefault("", [])
    suite = subprocess.Popen(command, stdout=subprocess.PIPE, stderr=subprocess.STDOUT, text=True)
    with suite, open(f"{directory}/suite.out", "w", buffering=1) as log:
        for line in suite.stdout:
            log.write(line)
            if started := re.match(r"=== \w+ +TestConformance/(\w+)", line):
                current = lines.setdefault(started[1], [])
            elif "Error Trace:" in line:
                # Results come only at the end, which a timeout may prevent.
                print(*current[-3:], line, sep="", end="")
            elif ended := re.match(r" {4}--- (PASS|FAIL): TestConformance/(\w+)", line):
                print(line, *(lines[ended[2]][-30:] if ended[1] == "FAIL" else []), sep="", end="")
            elif "---" not in line:
                current.append(line[:600].rstrip() + "\n")
    if suite.returncode:
        print(*lines[""][-20:], *current[-20:], sep="")
    return suite.returncode == 0


def comparable(report):
    """Returns the keys and profiles of a report without its date and our version. The suite writes profiles in a random order."""
    report = re.sub(r"^  version: .*\n", "", report, flags=re.MULTILINE)
    return sorted(part for part in re.split(r"^(?! )", report, flags=re.MULTILINE) if not part.startswith("date: "))


def main(arguments):
    tests = [argument for argument in arguments if argument != "--write"]
    flags = "--allow-any-host", "--host-retention=10m", f"--publish-address={REGIONS[REGION][0]}", OFFICE_FLAG
    with tempfile.TemporaryDirectory() as name, sites(Path(name), [REGION], flags, OFFICE_SETTING) as (site,):
        site.cluster.start_controllers("namespace", "garbagecollector")
        site.install_gateway_api()
        kubelet = EchoKubelet(site)
        kubelet.start()
        has_passed = run_suite(name, tests)
        kubelet.stopped.set()
        kubelet.join()
        if not has_passed:
            sys.exit(f"{tail(site.controller.log)}\n{tail(site.node.log)}")
        report = (Path(name) / "report.yaml").read_text()
    if arguments == ["--write"]:
        REPORT.write_text(report)
    elif not tests and comparable(report) != comparable(REPORT.read_text()):
        sys.exit(f"{report}\nthis report differs from {REPORT}; run tests/suites/controller/run-conformance --write")


if __name__ == "__main__":
    main(sys.argv[1:])
