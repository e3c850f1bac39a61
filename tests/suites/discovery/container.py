"""Runs a container of the chart as its pod specifies: arguments, variables, volumes, user, privileges and probes."""

import base64
import os
import re
import shlex
import shutil
import socket
import tempfile
import time
from pathlib import Path
from urllib.error import HTTPError
from urllib.request import urlopen

from cluster import ADDRESS
from harness import Process, run, tail

GATEWAY = "10.244.0.254"


def create_bridge():
    run("ip", "-batch", "-", stdin=f"link add pods address 02:00:00:00:00:01 up type bridge\naddress add {GATEWAY}/24 dev pods\n")


class Container(Process):
    """Its root has the libraries of this machine, the programs and the volumes."""

    def __init__(self, cluster, pod, number, hosts):
        self.cluster = cluster
        self.spec = pod["spec"]
        (self.container,) = self.spec["containers"]
        self.name = pod["metadata"]["name"]
        self.namespace = pod["metadata"]["namespace"]
        self.address = f"10.244.0.{number}"
        self.ports = {port["name"]: port["containerPort"] for port in self.container.get("ports", [])}
        self.fields = {"metadata.name": self.name, "metadata.namespace": self.namespace, "status.podIP": self.address}
        self.token = cluster.token(self.namespace, self.spec["serviceAccountName"])
        self.home = cluster.home / f"{self.name}.{number}"
        self.home.mkdir(parents=True)
        self.ready = False
        self.deadline = None
        self.contents = {}
        self.update_volumes()
        network = f"pod{number}"
        self.create_network(network)
        self.sidecars = [self.start_sidecar(sidecar, network, hosts) for sidecar in self.spec.get("initContainers", [])]
        super().__init__(self.home / "node.log", *self.launcher(self.container, network, hosts))
        self.start()

    def launcher(self, container, network, hosts):
        commands = [*self.mounts(container, hosts), ["exec", *self.entry_point(container)]]
        script = "\n".join(shlex.join(map(str, command)) for command in commands)
        return "nsenter", f"--net=/run/netns/{network}", "unshare", "--mount", "sh", "-ec", script

    def start_sidecar(self, container, network, hosts):
        assert container["restartPolicy"] == "Always"
        sidecar = Process(self.home / f"{container['name']}.log", *self.launcher(container, network, hosts))
        sidecar.start()
        probe = "chroot", f"/proc/{sidecar.child.pid}/root", *container["startupProbe"]["exec"]["command"]
        sidecar.until("the sidecar has started", lambda: run(*probe) == "")
        return sidecar

    def create_network(self, name):
        run("ip", "netns", "add", name)
        run("ip", "link", "add", name, "up", "master", "pods", "type", "veth", "peer", "name", "eth0", "netns", name)
        commands = f"link set lo up\nlink set eth0 up\naddress add {self.address}/24 dev eth0\nroute add default via {GATEWAY}\n"
        run("ip", "-netns", name, "-batch", "-", stdin=commands)

    def root(self, container):
        return self.home / f"{container['name']}.root"

    def mounts(self, container, hosts):
        """Yields the commands that assemble the root."""
        root = self.root(container)
        system = ["/usr", "/lib", "/lib64", "/proc", "/dev/null", "/dev/urandom", "/etc/resolv.conf", "/etc/nginx"]
        mounts = [(path, path, True) for path in system if os.path.exists(path)]
        mounts += [(hosts, "/etc/hosts", True)]
        mounts += [(path, f"/{name}", True) for name in ("graticule", "graticule-controller") if (path := shutil.which(name))]
        volumes = {volume["name"]: self.directory(volume) for volume in self.spec["volumes"]}
        mounts += [
            (volumes[mount["name"]], mount["mountPath"], mount.get("readOnly")) for mount in container["volumeMounts"]
        ]
        yield "mkdir", root
        yield "mount", "--bind", root, root
        for source, path, _ in mounts:
            target = f"{root}{path}"
            yield ("mkdir", "-p", target) if os.path.isdir(source) else ("install", "-D", "/dev/null", target)
            yield "mount", "--bind", source, target
        for _, path, is_read_only in [*mounts, (root, "", container["securityContext"]["readOnlyRootFilesystem"])]:
            if is_read_only:
                yield "mount", "-o", "remount,bind,ro", f"{root}{path}"

    def entry_point(self, container):
        variables = {"PATH": "/:/usr/sbin:/usr/bin", "KUBERNETES_SERVICE_HOST": ADDRESS, "KUBERNETES_SERVICE_PORT": "443"}
        for variable in container.get("env", []):
            variables[variable["name"]] = variable.get("value") or self.fields[variable["valueFrom"]["fieldRef"]["fieldPath"]]
        security = self.spec["securityContext"] | container["securityContext"]
        return [
            *("chroot", self.root(container), "setpriv", f"--reuid={security['runAsUser']}", f"--regid={security['runAsGroup']}"),
            f"--groups={security['fsGroup']}",
            *(f"--bounding-set=-{name.lower()}" for name in security["capabilities"]["drop"]),
            *([] if security["allowPrivilegeEscalation"] else ["--no-new-privs"]),
            *("env", "-i", *(f"{name}={value}" for name, value in variables.items())),
            *container.get("command", ["/graticule"]),
            *(re.sub(r"\$\((\w+)\)", lambda match: variables[match[1]], argument) for argument in container["args"]),
        ]

    def directory(self, volume):
        claim = volume.get("persistentVolumeClaim")
        return self.cluster.home / claim["claimName"] if claim else self.home / volume["name"]

    def update_volumes(self):
        self.updated = time.monotonic()
        for volume in self.spec["volumes"]:
            directory = self.directory(volume)
            directory.mkdir(exist_ok=True)
            os.chown(directory, 0, self.spec["securityContext"]["fsGroup"])
            directory.chmod(0o2775)
            (kind,) = volume.keys() - {"name"}
            if kind in ("persistentVolumeClaim", "emptyDir"):
                continue
            files = self.files(kind, volume[kind])
            if files != self.contents.get(directory):
                write_atomically(directory, files, volume[kind]["defaultMode"])
                self.contents[directory] = files

    def files(self, kind, source):
        namespace = f"/api/v1/namespaces/{self.namespace}"
        match kind:
            case "configMap":
                found = self.cluster.call("GET", f"{namespace}/configmaps?fieldSelector=metadata.name={source['name']}")["items"]
                return found[0]["data"] if found else {}
            case "secret":
                data = self.cluster.call("GET", f"{namespace}/secrets/{source['secretName']}")["data"]
                return {name: base64.b64decode(value).decode() for name, value in data.items()}
            case "serviceAccountToken":
                return {source["path"]: self.token}
            case "downwardAPI":
                return {item["path"]: self.fields[item["fieldRef"]["fieldPath"]] for item in source["items"]}
            case "projected":
                parts = [self.files(*item) for part in source["sources"] for item in part.items()]
                return {name: text for part in parts for name, text in part.items()}
        raise NotImplementedError(f"a volume of the kind {kind}")

    def poll(self):
        """Returns whether all probes succeed."""
        assert self.child.poll() is None, f"{self.name} has ended:\n{tail(self.log)}"
        if time.monotonic() > self.updated + 2:
            self.update_volumes()
        probes = [self.container.get(f"{kind}Probe") for kind in ("startup", "liveness", "readiness")]
        self.ready = all(self.probe(probe) for probe in probes if probe)
        return self.ready

    def probe(self, probe):
        try:
            if request := probe.get("httpGet"):
                urlopen(f"http://{self.address}:{self.ports[request['port']]}{request['path']}", timeout=10).close()
            else:
                socket.create_connection((self.address, self.ports[probe["tcpSocket"]["port"]]), timeout=10).close()
        except HTTPError as response:
            response.close()
            return False
        except OSError:
            return False
        return True

    def terminate(self):
        """Returns whether the node has ended, which it must do by itself within the grace period."""
        self.ready = False
        if not self.deadline:
            self.deadline = time.monotonic() + self.spec["terminationGracePeriodSeconds"]
            self.child.terminate()
        status = self.child.poll()
        assert status == 0 or (status is None and time.monotonic() < self.deadline), tail(self.log)
        if status == 0:
            self.close()
        return status == 0

    def close(self):
        self.kill()
        for sidecar in self.sidecars:
            sidecar.stop()

    def execute(self, *arguments):
        """Runs `graticule` in the pod's network."""
        return run("nsenter", "--net", f"--target={self.child.pid}", "graticule", *arguments)

    def execute_inside(self, *arguments):
        """Like `execute`, but with the container's files, as `kubectl exec` does."""
        pid = self.child.pid
        return run("nsenter", "--net", f"--target={pid}", "chroot", f"/proc/{pid}/root", "/graticule", *arguments)


class Job(Container):
    """A container that ends by itself."""

    def poll(self):
        return self.child.poll() is None

    def terminate(self):
        self.close()
        return True


def has_volumes(cluster, pod):
    """Returns whether the Secrets and ConfigMaps exist that the pod cannot start without."""
    namespace = f"/api/v1/namespaces/{pod['metadata']['namespace']}"
    try:
        for volume in pod["spec"]["volumes"]:
            if "secret" in volume:
                cluster.call("GET", f"{namespace}/secrets/{volume['secret']['secretName']}")
            elif "configMap" in volume and not volume["configMap"].get("optional"):
                cluster.call("GET", f"{namespace}/configmaps/{volume['configMap']['name']}")
    except OSError:
        return False
    return True


def write_atomically(directory, files, mode):
    """Writes a volume as the kubelet does: each file is a link through `..data`, which is replaced."""
    version = Path(tempfile.mkdtemp(prefix="..", dir=directory))
    version.chmod(0o2755)
    for name, text in files.items():
        (version / name).write_text(text)
        (version / name).chmod(mode)
    (directory / "..data_tmp").symlink_to(version.name)
    (directory / "..data_tmp").rename(directory / "..data")
    for name in files:
        if not (directory / name).is_symlink():
            (directory / name).symlink_to(f"..data/{name}")
