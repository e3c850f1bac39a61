"""Loses all volumes of a release with the controller, and restores its history from the archive."""

import json
import shutil

from cluster import kubectl
from container import Container, Job
from guided import HOST, NAME, Guided
from harness import eventually, tail
from traffic import post

NAMESPACE = "graticule"
VALUES = {
    "replicas": 1,
    "controller": {"replicas": 1},
    "settings": {"history": {"stage_time": "1s"}},
    "archive": {"url": "/mnt/archive"},
    "extraVolumes": [{"name": "archive", "persistentVolumeClaim": {"claimName": "archive"}}],
    "extraVolumeMounts": [{"name": "archive", "mountPath": "/mnt/archive"}],
}


class Restore(Guided):
    def test_job_begins_no_history_and_finishes_after_the_restore(self) -> None:
        (self.directory / "archive.json").write_text(json.dumps(VALUES))
        kubectl("create", "namespace", NAMESPACE)
        kubectl("create", "secret", "generic", "graticule-archive", "-n", NAMESPACE, f"--from-literal=secret={'5' * 64}")
        self.sh(f"options='-f {self.directory}/archive.json'")
        self.follow("kubernetes.md", "Install the ingress controller")
        self.until_served()
        self.follow("kubernetes.md", "Move the root key and the CA out")
        self.sh(f"kubectl create secret generic {NAME}-authority -n {NAMESPACE} --from-file authority")

        self.sh(f"command helm get values graticule -n {NAMESPACE} -o yaml > values.yaml; command helm uninstall graticule -n {NAMESPACE}")
        eventually("the pods have ended", lambda: not kubectl("get", "pods", "-n", NAMESPACE, "-o=name"))
        shutil.rmtree(self.cluster.home / f"data-{NAME}-0")
        install = f"helm upgrade --install graticule node/packaging/chart -n {NAMESPACE} -f values.yaml"
        self.sh(install)
        self.until_logged("--ignore-snapshots")
        self.sh(f"{install} --set controller.awaitRestore=true")
        self.until_logged("as controller.awaitRestore says")

        (node,) = [each for each in self.kubelet.workloads(Container, NAMESPACE) if each.name == f"{NAME}-0"]
        self.assertFalse(node.ready)
        token = self.sh(f"kubectl get secret -n {NAMESPACE} {NAME}-tokens -o jsonpath='{{.data.operator}}' | base64 -d")
        access = "--admin=https://127.0.0.1:9901", f"--admin-ca={node.home}/admin-tls/default.pem", f"--token={token}"
        key = self.sh("realpath authority/root.key").strip()
        self.assertIn("restored history", node.execute("snapshot", "restore", "--key", key, *access))
        self.until_set_up(NAMESPACE)
        self.until_served()
        kubectl("create", "ingress", "later", "--class=graticule", "--rule=later.example/*=api:http")
        self.until_served("later.example")
        self.restore_without_a_command()

    def restore_without_a_command(self) -> None:
        """Deletes the claim too, so that the repair Job knows that the volume will not return."""
        self.sh(f"helm upgrade graticule node/packaging/chart -n {NAMESPACE} -f values.yaml --wait --wait-for-jobs")
        kubectl("scale", "-n", NAMESPACE, f"statefulset/{NAME}", "--replicas=0")
        kubectl("delete", "pvc", "-n", NAMESPACE, f"data-{NAME}-0")
        shutil.rmtree(self.cluster.home / f"data-{NAME}-0")
        kubectl("scale", "-n", NAMESPACE, f"statefulset/{NAME}", "--replicas=1")
        eventually("the Job reports", lambda: "restored from the archive" in kubectl("get", "events", "-n", NAMESPACE))
        self.until_served("later.example")

    def until_logged(self, text: str) -> None:
        eventually(f"the Job logs {text}", lambda: any(text in tail(job.log) for job in self.kubelet.workloads(Job, NAMESPACE)))

    def until_served(self, host: str = HOST) -> None:
        eventually("the node is ready", lambda: self.listeners(NAMESPACE))
        self.assertIn(eventually(f"{host} is served", lambda: post(self.listeners(NAMESPACE)[0], host)), self.kubelet.apps())
