"""A cluster, and a shell that runs the commands of the guides in it."""

import contextlib
import re

import tutorial
from cluster import ROOT, Cluster
from container import Container
from harness import Case
from kubelet import Kubelet
from traffic import route_apps

CHART = ROOT / "node/packaging/chart"
NAME = "graticule-eu-central"
HOST = "shop.example"
# Helm waits for the update of several pods.
tutorial.STEP_TIMEOUT_S = 600


class Guided(Case):
    @classmethod
    def setUpClass(cls) -> None:
        super().setUpClass()
        cls.start_cluster()
        cls.shell = cls.enterClassContext(contextlib.closing(tutorial.Shell(cls.directory, ["bash"])))
        cls.sh(f'ln -s "{ROOT}/node" "{ROOT}/docs" .; IMAGE=graticule')
        # No load balancer has to notice that a pod terminates.
        cls.sh('helm() { command helm "$@" --timeout=9m --set drain.delaySeconds=4 $options; }')
        cls.follow("kubernetes.md", "Prepare")

    @classmethod
    def start_cluster(cls) -> None:
        route_apps()
        cls.cluster = cls.enterClassContext(Cluster(cls.directory))
        cls.cluster.start_controllers("job", "cronjob", "garbagecollector", "pvc-protection")
        cls.kubelet = cls.enterClassContext(Kubelet(cls.cluster))

    @classmethod
    def sh(cls, commands: str) -> str:
        failure, output = cls.shell.run(commands + "\n")
        assert not failure, f"{failure}\n{commands}\n{output}"
        return output

    @classmethod
    def follow(cls, guide: str, heading: str) -> None:
        section = (ROOT / "docs/guides" / guide).read_text().split(f"\n## {heading}\n")[1].split("\n## ")[0]
        for step in tutorial.steps(section):
            if not re.search("docker|port-forward", step.commands):
                cls.sh(step.commands)

    def until_set_up(self, namespace: str) -> None:
        """Waits only for the setup Job. One of the CronJob may come and go, and fails if it must not repair."""
        self.sh(f"kubectl wait -n {namespace} job -l app.kubernetes.io/name=graticule-bootstrap --for=condition=Complete --timeout=5m")

    def nodes(self, namespace: str = "shop") -> list[Container]:
        containers = self.kubelet.workloads(Container, namespace)
        return [each for each in containers if each.ready and each.container["name"] == "graticule"]

    def listeners(self, namespace: str = "shop") -> list[str]:
        return [f"{node.address}:{node.ports['http']}" for node in self.nodes(namespace)]
