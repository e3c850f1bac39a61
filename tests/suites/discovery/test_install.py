"""Installs the chart with the controller by the commands of the guide, and runs its Job and its pods."""

import base64
import json
import ssl
from http.client import HTTPConnection
from urllib.error import HTTPError
from urllib.request import urlopen

from cluster import kubectl
from container import Job
from guided import HOST, NAME, Guided
from harness import eventually, run, self_signed, tail
from kubelet import LOAD_BALANCER
from traffic import Load, post, receive

FIRST = "graticule"
SECOND = "graticule-us"
UPGRADE = f"helm upgrade graticule node/packaging/chart -n {FIRST} --reset-then-reuse-values --wait --wait-for-jobs"


class Install(Guided):
    def test_one_command_serves_an_ingress_and_a_second_cluster_joins(self) -> None:
        self.install()
        self.keep_root_key_from_controller()
        self.serve_tls_secret()
        self.stop_upgrade_that_withdraws_a_path()
        self.invite()
        self.move_keys_out()
        self.upgrade_while_cordoned()
        self.reinstall_from_manifests()

    def install(self) -> None:
        self.sh("options='--set settings.history.stage_time=1s'")
        self.follow("kubernetes.md", "Install the ingress controller")
        self.assertEqual(len(self.listeners(FIRST)), 3)
        self.until_served(FIRST)
        pods = [f"{NAME}-{number}" for number in range(3)]
        eventually("all pods vote", lambda: json.loads(self.admin("voter", "list", "--json")) == pods)
        address = "-o=jsonpath={.status.loadBalancer.ingress[0].ip}"
        eventually("the status has the address", lambda: kubectl("get", "ingress", "shop", address) == LOAD_BALANCER)
        rules = kubectl("auth", "can-i", "--list", f"--as=system:serviceaccount:{FIRST}:{NAME}", "-n", FIRST)
        self.assertIn("endpointslices", rules)
        self.assertNotIn("secrets", rules)
        certificate = self.nodes(FIRST)[0].home / f"mesh/{NAME}-9.pem"
        run("openssl", "x509", "-checkend", str(9 * 365 * 86400), "-in", certificate)

    def keep_root_key_from_controller(self) -> None:
        account = f"--as=system:serviceaccount:{FIRST}:{NAME}-controller"
        secrets = json.loads(kubectl("get", "secrets", "-n", FIRST, "-o=json", account))["items"]
        (files,) = [secret["data"] for secret in secrets if secret["metadata"]["name"] == f"{NAME}-authority"]
        self.assertIn("root.key.sealed", files)
        self.assertFalse([name for name, value in files.items() if b"PRIVATE KEY" in base64.b64decode(value)])
        self.assertNotIn("serviceaccounts", kubectl("auth", "can-i", "--list", account, "-n", FIRST))

    def stop_upgrade_that_withdraws_a_path(self) -> None:
        """Stops the controller, so that a path stays published which the next one would refuse."""
        controller = "-n", FIRST, f"deployment/{NAME}-controller"
        pods = "get", "pods", "-n", FIRST, "--selector=app.kubernetes.io/name=graticule-controller", "-o=name"
        kubectl("scale", *controller, "--replicas=0")
        eventually("the controller has ended", lambda: not kubectl(*pods))
        kubectl("annotate", *controller, "graticule.example/needs-consent-")
        kubectl("annotate", "ingress/shop", "konghq.com/plugins=login")
        self.assertIn("pre-upgrade hooks failed", self.sh(f"{UPGRADE} 2>&1 || true"))
        logs = "".join(tail(job.log) for job in self.kubelet.workloads(Job, FIRST))
        self.assertIn(f"{HOST} would no longer send / to kubernetes:shop/api:http", logs)
        self.assertFalse(kubectl(*pods), "nothing has changed")
        kubectl("annotate", "ingress/shop", "konghq.com/plugins-")
        kubectl("scale", *controller, "--replicas=2")
        self.sh(UPGRADE)
        self.until_served(FIRST)

    def serve_tls_secret(self) -> None:
        certificate, key = self_signed(self.directory, "secure.example")
        kubectl("create", "secret", "tls", "secure", f"--cert={certificate}", f"--key={key}")
        kubectl("create", "ingress", "secure", "--class=graticule", "--rule=secure.example/*=api:http,tls=secure")
        context = ssl.create_default_context(cafile=certificate)

        def request(node: str, port: int) -> str:
            connection = HTTPConnection(node, port)
            connection.connect()
            connection.sock = context.wrap_socket(connection.sock, server_hostname="secure.example")
            connection.request("GET", "/", headers={"host": "secure.example"})
            return receive(connection)

        for node in self.nodes(FIRST):
            served = eventually("HTTPS is served", lambda node=node: request(node.address, node.ports["https"]))
            self.assertIn(served, self.kubelet.apps())

    def invite(self) -> None:
        # Both contexts lead to one API server, where the names of classes must differ.
        us = "controller.className=us,controller.controllerName=graticule.example/us,replicas=1,controller.replicas=1"
        own = f'$([[ "$*" != *"-n {SECOND} "* ]] || echo --set {us})'
        self.sh(f'helm() {{ command helm "$@" --timeout=9m --set drain.delaySeconds=4 {own}; }}')
        pods = "get", "pods", "-n", FIRST, "--selector=app.kubernetes.io/name=graticule", "-o=jsonpath={..uid}"
        old = kubectl(*pods)
        self.follow("kubernetes.md", "Invite a second cluster")
        self.assertEqual(kubectl(*pods), old, "an invitation restarts no node")
        self.until_served(SECOND)
        kubectl("create", "ingress", "us", "--class=us", "--rule=us.example/*=api:http")
        self.until_served(FIRST, "us.example")
        secrets = kubectl("get", "secrets", "-n", SECOND, "-o=json")
        self.assertNotRegex(secrets, r'"(ca|root)\.key"|"operator"')

    def move_keys_out(self) -> None:
        self.follow("kubernetes.md", "Move the root key and the CA out")
        self.assertIn("ed25519:", self.sh("graticule signer show authority/root.key"))
        self.sh(f"{UPGRADE} --set controller.plans.gold.residency.allow={{any}} --wait=hookOnly")
        refusal = "needs the root key"
        eventually("the Job explains", lambda: any(refusal in tail(job.log) for job in self.kubelet.workloads(Job, FIRST)))

    def upgrade_while_cordoned(self) -> None:
        secrets = self.generated()
        old = set(self.listeners(FIRST))
        self.admin("cordon", "eu-central")
        with Load(lambda: self.listeners(FIRST), HOST):
            self.sh(f"{UPGRADE} --set settings.log.format=json --set controller.plans.gold=null")
        self.assertEqual(len(set(self.listeners(FIRST)) - old), 3)
        with self.assertRaisesRegex(HTTPError, "503"):
            urlopen(f"http://{self.listeners(FIRST)[0]}/.graticule/ready")
        self.admin("uncordon", "eu-central")
        self.assertEqual(self.generated(), secrets)

    def reinstall_from_manifests(self) -> None:
        """Applies the output of `helm template`, as Argo CD does, and interrupts the Job."""
        secrets = self.generated()
        self.sh(f"command helm get values graticule -n {FIRST} -o yaml > values.yaml; command helm uninstall graticule -n {FIRST}")
        eventually("the pods have ended", lambda: not kubectl("get", "pods", "-n", FIRST, "-o=name"))
        self.sh(f"helm template graticule node/packaging/chart -n {FIRST} -f values.yaml | kubectl apply -f -")
        eventually("the Job runs", lambda: [job for job in self.kubelet.workloads(Job, FIRST) if job.is_running()])[0].kill()
        self.until_set_up(FIRST)
        self.assertEqual(self.generated(), secrets)
        kubectl("create", "ingress", "later", "--class=graticule", "--rule=later.example/*=api:http")
        eventually("all nodes are ready", lambda: len(self.listeners(FIRST)) == 3)
        for host in HOST, "later.example":
            self.until_served(FIRST, host)

    def until_served(self, namespace: str, host: str = HOST) -> None:
        self.assertTrue(self.listeners(namespace))
        for listener in self.listeners(namespace):
            self.assertIn(eventually(f"{host} is served", lambda at=listener: post(at, host)), self.kubelet.apps())

    def generated(self) -> str:
        """Returns the keys and tokens that the Job has created. Its record of the history changes with the history."""
        own = "--selector=app.kubernetes.io/managed-by=graticule-bootstrap", f"--field-selector=metadata.name!={NAME}-history"
        return kubectl("get", "secrets", "-n", FIRST, *own, "-o=jsonpath={range .items[*]}{.metadata.name}{.data}{end}")

    def admin(self, *arguments: str) -> str:
        node = self.nodes(FIRST)[0]
        token = self.sh(f"kubectl get secret -n {FIRST} {NAME}-tokens -o jsonpath='{{.data.operator}}' | base64 -d")
        access = "--admin=https://127.0.0.1:9901", f"--admin-ca={node.home}/admin-tls/default.pem", f"--token={token}"
        return node.execute(*arguments, *access)
