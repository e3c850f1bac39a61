"""Takes releases of the chart through their life on real kubelets, behind a load balancer that is as slow as AWS's."""

import base64
import contextlib
import json
import os
import re
import signal
import tempfile
import time
from http.client import HTTPConnection
from pathlib import Path

from cloud import CHECK_INTERVAL_S, Cloud
from cluster import kubectl
from guided import HOST, NAME, Guided
from harness import eventually, run
from machines import CLIENT, MACHINES, WORK, start_api_server, start_machines
from traffic import receive
from visitors import Visitors

FIRST = "graticule"
SECOND = "graticule-us"
NODES = "--selector=app.kubernetes.io/name=graticule"
UPGRADE = f"helm upgrade graticule node/packaging/chart -n {FIRST} --reset-then-reuse-values --wait --wait-for-jobs"
IMAGE = "registry.example/graticule"
INSTALL_S_MAX = 20
HEALING_S_MAX = 60


class Lifecycle(Guided):
    @classmethod
    def start_cluster(cls) -> None:
        # A failed test searches the class's directory for logs, and should not find those of all containers.
        disks = Path(cls.enterClassContext(tempfile.TemporaryDirectory()))
        cls.cluster = cls.enterClassContext(start_api_server(cls.directory))
        start_machines(cls.cluster, disks)
        cls.cloud = cls.enterClassContext(Cloud(cls.cluster, disks))

    def setUp(self) -> None:
        self.cloud.check_interval_s = CHECK_INTERVAL_S
        self.sh(f'IMAGE={IMAGE}; options=; helm() {{ command helm "$@" --timeout=9m $options; }}')
        kubectl("rollout", "status", "deployment/api")

    def tearDown(self) -> None:
        """Keeps the state of the release in logs, which a failed test prints, and removes it."""
        (self.directory / "pods.log").write_text(kubectl("get", "pods", "--all-namespaces", "-o=wide"))
        (self.directory / "events.log").write_text(kubectl("get", "events", "-n", FIRST, "--sort-by=.metadata.creationTimestamp"))
        for component in "graticule", "graticule-controller", "graticule-bootstrap":
            selector = f"--selector=app.kubernetes.io/name={component}"
            logs = self.sh(f"kubectl logs -n {FIRST} {selector} --tail=200 --prefix 2>&1 | sort --key=2 --stable")
            (self.directory / f"{component}.log").write_text(logs)
        kubectl("delete", "ingress", "--all")
        for release in json.loads(run("helm", "list", "--all-namespaces", "-o=json")):
            run("helm", "uninstall", release["name"], "-n", release["namespace"], "--wait=hookOnly")
            kubectl("delete", "pods", "--all", "-n", release["namespace"], "--grace-period=1")
        kubectl("delete", "namespace", FIRST, SECOND, "--ignore-not-found")

    def test_defaults_lose_no_request(self) -> None:
        began = time.monotonic()
        self.install()
        took_s = time.monotonic() - began
        print(f"install: served after {took_s:.0f} s")
        with self.visitors("scale"):
            for replicas in 2, 3:
                self.sh(f"{UPGRADE} --set replicas={replicas}")
                self.until_balanced(replicas)
        with self.visitors("restart"):
            kubectl("rollout", "restart", "-n", FIRST, f"statefulset/{NAME}")
            self.sh(f"kubectl rollout status -n {FIRST} statefulset/{NAME}")
        with self.visitors("drain a machine"):
            self.sh("kubectl drain machine-1 --delete-emptydir-data --timeout=3m; kubectl uncordon machine-1")
            self.until_balanced()
        self.assertLessEqual(took_s, INSTALL_S_MAX)

    def test_volumes(self) -> None:
        self.install()
        self.until_all_vote()
        for title, numbers in ("lose one volume", [1]), ("lose two volumes", [0, 2]):
            with self.visitors(title):
                self.lose_volumes(*numbers)
                self.until_balanced()
                self.add_route(f"after-{len(numbers)}")
                self.until_all_vote()
        with self.visitors("lose all volumes", HEALING_S_MAX) as visitors:
            self.lose_volumes(0, 1, 2)
            self.until_balanced()
            eventually("requests are served again", lambda: visitors.is_steady(2))
        self.until_served("after-2.example")
        self.assertIn("a new history has begun", self.events("Repaired"))
        self.keep_root_key_from_controller()

    def test_history_continues_after_two_voters_are_lost_at_once(self) -> None:
        self.install_quickly()
        self.until_all_vote()
        # Frozen nodes cannot hand their votes over.
        for command in Path("/proc").glob("[0-9]*/cmdline"):
            with contextlib.suppress(OSError):
                if re.search(f"--set=name={NAME}-[12]", command.read_text()):
                    os.kill(int(command.parent.name), signal.SIGSTOP)
        self.lose_volumes(1, 2, grace_s=1)
        self.add_route("later")
        eventually("the Job reports", lambda: f"continues from {NAME}-0" in self.events("Repaired"))
        self.until_all_vote()

    def test_tenant_of_an_operator_prevents_a_new_history(self) -> None:
        self.install_quickly()
        pool = "pools.eu-central.backends=['kubernetes:shop/api:http']"
        self.admin("tenant", "add", "own", "--plan=default", "--host=own.example", "within_plan=true", pool)
        eventually("the Job knows of the tenant", lambda: "tenants/own.toml" in self.secret("history", "record"))
        self.lose_volumes(0, 1, 2)
        eventually("an Event names the repair", lambda: "helm upgrade" in self.events("RepairNeeded"))
        self.sh(f"command {UPGRADE.partition(' --wait')[0]}")
        setup = "logs", "-n", FIRST, "--selector=app.kubernetes.io/name=graticule-bootstrap"
        eventually("the setup Job waits for consent", lambda: "accept-loss" in kubectl(*setup))
        self.assertNotIn("1/1", kubectl("get", "pods", "-n", FIRST, NODES))
        self.assertIn("history-missing", self.admin("status", "--json"))
        record = "secret", "-n", FIRST, f"{NAME}-history"
        kubectl("annotate", *record, "graticule.example/accept-loss=true")
        self.until_served()
        eventually("the consent is used up", lambda: "accept-loss" not in kubectl("get", *record, "-o=jsonpath={.metadata.annotations}"))

    def test_upgrade_from_the_previous_release(self) -> None:
        # The pods of 0.5.0 fail their probe as soon as they drain, which leaves a load balancer only 4 s.
        self.cloud.check_interval_s = 1
        self.sh(f'helm() {{ command helm "${{@/node\\/packaging/{WORK}/previous/node/packaging}}" --set image.tag=0.5.0; }}')
        self.install()
        self.until_all_vote()
        with self.visitors("upgrade from 0.5.0"):
            self.sh(f"command {UPGRADE} --timeout=9m --set image.tag=dev")
            self.until_balanced()
            self.add_route("later")
        self.assertEqual(set(kubectl("get", "pods", "-n", FIRST, NODES, "-o=jsonpath={..spec..image}").split()), {f"{IMAGE}:dev"})
        self.assertIn("fleet.toml", self.secret("history", "record"))

    def test_two_clusters_meet_again_after_all_pods_have_restarted(self) -> None:
        self.install_quickly()
        # Both contexts lead to one API server, where the names of classes must differ.
        us = "controller.className=us,controller.controllerName=graticule.example/us,replicas=1,controller.replicas=1"
        self.sh(f'helm() {{ command helm "$@" $options $([[ "$*" != *"-n {SECOND} "* ]] || echo --set {us}); }}')
        self.follow("kubernetes.md", "Invite a second cluster")
        old = self.pod_addresses()
        for namespace in FIRST, SECOND:
            kubectl("delete", "pods", "-n", namespace, NODES, "--grace-period=1", "--wait=false")
        eventually("all pods have other addresses", lambda: len(set(self.pod_addresses()) - set(old)) == 4)
        eventually("all are connected", lambda: self.admin("status").count("usable") == 3)
        kubectl("create", "ingress", "us", "--class=us", "--rule=us.example/*=api:http")
        self.until_served("us.example")

    def test_ports_80_and_443_of_the_machines(self) -> None:
        for values in "hostPort.enabled=true", "hostNetwork=true,ports.http=80,ports.https=443":
            with self.subTest(values):
                self.sh(f"options='--set service.type=ClusterIP,{values}'")
                self.follow("kubernetes.md", "Install the ingress controller")
                for machine in MACHINES.values():
                    self.assertEqual(eventually(f"{machine} serves", lambda at=machine: get(at)), CLIENT)
                    secure = "curl", "--silent", "--insecure", "--resolve", f"{HOST}:443:{machine}", f"https://{HOST}"
                    self.assertEqual(run(*secure), CLIENT)
            self.tearDown()

    def install(self) -> None:
        self.follow("kubernetes.md", "Install the ingress controller")
        self.address = kubectl("get", "service", NAME, "-n", FIRST, "-o=jsonpath={.status.loadBalancer.ingress[0].ip}")
        self.until_served()

    def install_quickly(self) -> None:
        self.cloud.check_interval_s = 1
        self.sh("options='--set drain.delaySeconds=3,settings.history.stage_time=1s'")
        self.install()

    def visitors(self, title: str, outage_s_max: float = 0) -> Visitors:
        self.until_balanced()
        return Visitors(title, self.address, outage_s_max)

    def lose_volumes(self, *numbers: int, grace_s: int = -1) -> None:
        kubectl("delete", "pvc", "-n", FIRST, "--wait=false", *(f"data-{NAME}-{number}" for number in numbers))
        kubectl("delete", "pods", "-n", FIRST, f"--grace-period={grace_s}", *(f"{NAME}-{number}" for number in numbers))

    def add_route(self, name: str) -> None:
        kubectl("create", "ingress", name, "--class=graticule", f"--rule={name}.example/*=api:http")
        self.until_served(f"{name}.example")

    def keep_root_key_from_controller(self) -> None:
        rights = kubectl("auth", "can-i", "--list", f"--as=system:serviceaccount:{FIRST}:{NAME}-controller", "-n", FIRST)
        resources = {line.split()[0] for line in rights.splitlines()}
        self.assertIn("cronjobs.batch/status", resources)
        self.assertFalse(resources & {"cronjobs.batch", "jobs.batch", "pods", "serviceaccounts"})

    def until_served(self, host: str = HOST) -> None:
        self.assertEqual(eventually(f"{host} is served", lambda: get(self.address, host)), CLIENT)

    def until_balanced(self, pods: int = 3) -> None:
        """Waits until so many pods exist and are ready, and the load balancer uses their machines."""

        def is_balanced() -> bool:
            found = json.loads(kubectl("get", "pods", "-n", FIRST, NODES, "-o=json"))["items"]
            ready = [pod for pod in found if all(condition["status"] == "True" for condition in pod["status"].get("conditions", []))]
            machines = {pod["status"].get("hostIP") for pod in ready}
            return len(found) == len(ready) == pods and machines == set(self.cloud.healthy(self.address))

        eventually(f"the load balancer uses {pods} pods", is_balanced, pause_s=1)

    def until_all_vote(self) -> None:
        def all_vote() -> bool:
            history = json.loads(self.admin("history", "show", "--json"))
            return len(history["voters"]) == 3 and history["leader"] and not history["silent_voters"]

        eventually("all pods vote", all_vote, pause_s=1)

    def pod_addresses(self) -> list[str]:
        return kubectl("get", "pods", "--all-namespaces", NODES, "-o=jsonpath={..status.podIP}").split()

    def events(self, reason: str) -> str:
        return kubectl("get", "events", "-n", FIRST, f"--field-selector=reason={reason}", "-o=jsonpath={..message}")

    def secret(self, name: str, file: str) -> str:
        return base64.b64decode(kubectl("get", "secret", "-n", FIRST, f"{NAME}-{name}", f"-o=jsonpath={{.data.{file}}}")).decode()

    def admin(self, *arguments: str) -> str:
        token = self.secret("tokens", "operator")
        return kubectl("exec", "-n", FIRST, f"{NAME}-0", "--", "graticule", *arguments, f"--token={token}")


def get(address: str, host: str = HOST) -> str:
    with contextlib.closing(HTTPConnection(address, timeout=1)) as connection:
        connection.request("GET", "/", headers={"host": host})
        return receive(connection)
