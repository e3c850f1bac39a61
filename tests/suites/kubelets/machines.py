"""Machines with containerd, a kubelet and kube-proxy on one network, and the rest of the control plane that they need."""

import json
import os
import resource
import shutil
from pathlib import Path

from cluster import Cluster
from harness import Process, eventually, run

WORK = Path(os.environ["WORK"])
CONTROL_PLANE = "192.0.2.1"
# The address of the tests, and the machines' gateway.
CLIENT = "192.0.2.254"
MACHINES = {f"machine-{number}": f"192.0.2.1{number}" for number in (1, 2, 3)}
POD_NETWORKS = {name: f"10.244.{number}.0/24" for number, name in enumerate(MACHINES, 1)}

CONTROLLERS = (
    *("cronjob", "endpoint", "garbagecollector", "job", "namespace", "nodelifecycle"),
    *("persistentvolume-binder", "pv-protection", "pvc-protection"),
)
# The options for the scores of the OOM killer do without CAP_SYS_RESOURCE.
CONTAINERD = """
version = 2
[plugins."io.containerd.grpc.v1.cri"]
cni = { bin_dir = "/usr/lib/cni", conf_dir = "/etc/cni/pods" }
disable_apparmor = true
disable_hugetlb_controller = true
restrict_oom_score_adj = true
sandbox_image = "localhost/pause:1"
"""
START_CONTAINERD = "containerd & until ctr version >/dev/null 2>&1; do sleep 0.2; done"
# Like most clusters, it caches answers for 30 s, and also the absence of a name.
COREFILE = """
.:53 {{
    bind {address}
    kubernetes cluster.local {{
        kubeconfig {kubeconfig} eu
        ttl 30
    }}
    cache 30
    loadbalance
}}
"""


def start_api_server(directory: Path) -> Cluster:
    # This etcd is too old for the watch cache.
    return Cluster(directory, CONTROL_PLANE, "--watch-cache=false", "--kubelet-preferred-address-types=InternalIP")


def start_machines(cluster: Cluster, directory: Path) -> None:
    """Returns when the machines are ready, and have all images. They end with the cluster."""
    kubeconfig = cluster.home / "kubeconfig"
    create_network()
    publish_api_server(cluster)
    cluster.start_controllers(*CONTROLLERS)
    scheduler = "kube-scheduler", f"--kubeconfig={kubeconfig}", "--leader-elect=false", "--secure-port=0"
    cluster.enter_context(Process(cluster.home / "scheduler.out", *scheduler))
    (cluster.home / "Corefile").write_text(COREFILE.format(address=CONTROL_PLANE, kubeconfig=kubeconfig))
    cluster.enter_context(Process(cluster.home / "dns.out", "coredns", "-conf", cluster.home / "Corefile"))
    images = import_images(directory)
    for name in MACHINES:
        (directory / name).mkdir()
        run("cp", "--archive", "--link", images, directory / name / "containerd")
        # Unlike the layers of images, the databases change.
        for database in (directory / name / "containerd").glob("*/*.db"):
            contents = database.read_bytes()
            database.unlink()
            database.write_bytes(contents)
        cluster.enter_context(machine(directory / name, cluster))
    eventually("the machines are ready", lambda: run("kubectl", "get", "nodes").count(" Ready ") == len(MACHINES))


def create_network() -> None:
    def configure(commands: list[str], *options: str) -> None:
        run("ip", *options, "-batch", "-", stdin="\n".join(commands) + "\n")

    def routes(own: str | None) -> list[str]:
        return [f"route add {POD_NETWORKS[name]} via {address}" for name, address in MACHINES.items() if name != own]

    forwarding = "sh", "-c", "echo 1 >/proc/sys/net/ipv4/ip_forward"
    run(*forwarding)
    configure(["link add lan address 02:00:00:00:00:01 up type bridge", f"address add {CLIENT}/24 dev lan", *routes(None)])
    for name, address in MACHINES.items():
        configure([f"netns add {name}", f"link add {name} up master lan type veth peer name eth0 netns {name}"])
        own = ["link set lo up", "link set eth0 up", f"address add {address}/24 dev eth0", f"route add default via {CLIENT}"]
        configure(own + routes(name), "-netns", name)
        run("nsenter", f"--net=/run/netns/{name}", *forwarding)


def publish_api_server(cluster: Cluster) -> None:
    """Gives the Service `kubernetes` its endpoint."""
    endpoints = {
        "metadata": {"name": "kubernetes", "labels": {"kubernetes.io/service-name": "kubernetes"}},
        "addressType": "IPv4",
        "ports": [{"name": "https", "port": 443}],
        "endpoints": [{"addresses": [CONTROL_PLANE]}],
    }
    eventually("it is published", lambda: cluster.call("POST", "/apis/discovery.k8s.io/v1/namespaces/default/endpointslices", endpoints))


def import_images(directory: Path) -> Path:
    """Unpacks the images once for all machines, and returns the directory of containerd."""
    home = directory / "importer"
    write(home, "etc/containerd/config.toml", CONTAINERD)
    script = f"{START_CONTAINERD}; for image in {WORK}/images/*; do ctr -n k8s.io images import $image; done; kill $!; wait"
    run(Path(__file__).with_name("machine"), home, WORK / "images", script, timeout_s=300)
    shutil.rmtree(WORK / "images")
    return home / "containerd"


def machine(home: Path, cluster: Cluster) -> Process:
    name = home.name
    bridge = {"type": "bridge", "bridge": "pods", "isDefaultGateway": True, "hairpinMode": True}
    plugins = [
        bridge | {"ipam": {"type": "host-local", "subnet": POD_NETWORKS[name]}},
        {"type": "portmap", "capabilities": {"portMappings": True}},
    ]
    kubelet = {
        "apiVersion": "kubelet.config.k8s.io/v1beta1",
        "kind": "KubeletConfiguration",
        "authentication": {"anonymous": {"enabled": True}, "webhook": {"enabled": False}},
        "authorization": {"mode": "AlwaysAllow"},
        "cgroupDriver": "cgroupfs",
        "clusterDNS": [CONTROL_PLANE],
        "clusterDomain": "cluster.local",
        "containerRuntimeEndpoint": "unix:///run/containerd/containerd.sock",
        # The disk is that of the real machine, however full it is.
        "evictionHard": {"nodefs.available": "0%"},
        "imageGCHighThresholdPercent": 100,
        "failSwapOn": False,
        "maxOpenFiles": resource.getrlimit(resource.RLIMIT_NOFILE)[1],
        "oomScoreAdj": 0,
    }
    write(home, "etc/containerd/config.toml", CONTAINERD)
    write(home, "etc/cni/pods/pods.conflist", json.dumps({"cniVersion": "1.0.0", "name": "pods", "plugins": plugins}))
    write(home, "etc/kubelet.json", json.dumps(kubelet))
    access = f"--kubeconfig={cluster.home}/kubeconfig"
    # With 0, kube-proxy leaves a setting of the kernel as it is.
    unchanged = "oom-score-adj", "conntrack-max-per-core", "conntrack-tcp-timeout-established", "conntrack-tcp-timeout-close-wait"
    script = f"""{START_CONTAINERD}
        kubelet {access} --config=/etc/kubelet.json --node-ip={MACHINES[name]} &
        kube-proxy {access} --cluster-cidr=10.244.0.0/16 {" ".join(f"--{option}=0" for option in unchanged)} &
        wait"""
    command = "nsenter", f"--net=/run/netns/{name}", Path(__file__).with_name("machine"), home, cluster.home, script
    return Process(cluster.home / f"{name}.out", *command)


def write(home: Path, path: str, text: str) -> None:
    """Adds a file to the root of a machine that has not started."""
    file = home / "changes" / path
    file.parent.mkdir(parents=True, exist_ok=True)
    file.write_text(text)
