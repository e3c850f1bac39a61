"""A real Kubernetes control plane: etcd, the API server and optionally the controllers."""

import contextlib
import json
import os
import select
import ssl
import threading
from http.client import HTTPException, HTTPSConnection
from pathlib import Path

from harness import TIMEOUT_S, Process, run

ROOT = Path(__file__).resolve().parents[3]
EXAMPLES = ROOT / "docs/examples/kubernetes"
ADDRESS = "10.96.0.1"
TOKEN = "administrator"
CONTROLLERS = "deployment,replicaset,statefulset,endpointslice,serviceaccount,root-ca-cert-publisher,disruption"


class Cluster(contextlib.ExitStack):
    """Sets KUBECONFIG, with the contexts `eu` and `us` for the same server."""

    def __init__(self, directory, address=ADDRESS, *options):
        super().__init__()
        self.address = address
        self.home = directory / "cluster"
        self.home.mkdir(parents=True)
        self.ca = self.home / "apiserver.crt"
        self.connections = threading.local()
        key = self.home / "accounts.key"
        run("openssl", "ecparam", "-genkey", "-noout", "-name", "prime256v1", "-out", key)
        run("ip", "address", "add", address, "dev", "lo")
        (self.home / "tokens.csv").write_text(f"{TOKEN},admin,1,system:masters\n")
        self.write_kubeconfig()
        etcd = f"http://{address}:2379"
        urls = f"--listen-client-urls={etcd}", f"--advertise-client-urls={etcd}", f"--listen-peer-urls=http://{address}:2380"
        self.enter_context(Process(self.home / "etcd.out", "etcd", f"--data-dir={self.home}/etcd", "--unsafe-no-fsync", *urls))
        self.server = Process(
            self.home / "apiserver.out",
            *("kube-apiserver", f"--etcd-servers={etcd}", "--endpoint-reconciler-type=none"),
            *(f"--bind-address={address}", f"--advertise-address={address}", "--secure-port=443", f"--cert-dir={self.home}"),
            *(f"--token-auth-file={self.home}/tokens.csv", "--authorization-mode=RBAC"),
            *(f"--service-account-key-file={key}", f"--service-account-signing-key-file={key}"),
            *(f"--service-account-issuer=https://{address}", "--service-cluster-ip-range=10.96.0.0/24"),
            *options,
        )
        self.push(self.server)
        self.start_server()

    def write_kubeconfig(self):
        server = {"server": f"https://{self.address}", "certificate-authority": str(self.ca)}
        config = {
            "current-context": "eu",
            "clusters": [{"name": "test", "cluster": server}],
            "users": [{"name": "test", "user": {"token": TOKEN}}],
            "contexts": [{"name": name, "context": {"cluster": "test", "user": "test"}} for name in ("eu", "us")],
        }
        (self.home / "kubeconfig").write_text(json.dumps({"apiVersion": "v1", "kind": "Config"} | config))
        os.environ["KUBECONFIG"] = str(self.home / "kubeconfig")

    def start_server(self):
        self.server.start()
        self.server.until("the API server is ready", lambda: self.call("GET", "/readyz"))

    def start_controllers(self, *others):
        options = [f"--kubeconfig={self.home}/kubeconfig", f"--root-ca-file={self.ca}", f"--controllers={CONTROLLERS}"]
        options += [f"--controllers={name}" for name in others]
        options += ["--secure-port=0", "--leader-elect=false"]
        self.enter_context(Process(self.home / "controllers.out", "kube-controller-manager", *options))

    def call(self, method, path, body=None):
        """Calls the API as an administrator. Raises OSError unless the call succeeds."""
        if not hasattr(self.connections, "own"):
            context = ssl.create_default_context(cafile=self.ca)
            self.connections.own = HTTPSConnection(self.address, context=context, timeout=TIMEOUT_S)
            self.callback(self.connections.own.close)
        connection = self.connections.own
        # The server closes idle connections.
        if connection.sock and select.select([connection.sock], [], [], 0)[0]:
            connection.close()
        content_type = "application/merge-patch+json" if method == "PATCH" else "application/json"
        headers = {"authorization": f"Bearer {TOKEN}", "content-type": content_type}
        try:
            connection.request(method, path, body and json.dumps(body), headers)
            response = connection.getresponse()
            text = response.read().decode()
        except (OSError, HTTPException) as error:
            connection.close()
            raise OSError(f"{method} {path}: {error}") from error
        if response.status >= 300:
            raise OSError(f"{method} {path}: {response.status} {text}")
        return json.loads(text) if text.startswith("{") else text

    def token(self, namespace, account):
        return self.call("POST", f"/api/v1/namespaces/{namespace}/serviceaccounts/{account}/token", {"spec": {}})["status"][
            "token"
        ]

    def authorize(self, account):
        """Creates an account that may watch the EndpointSlices of `shop`, and gives its token to nodes with `settings`."""
        kubectl("create", "serviceaccount", account)
        kubectl("create", "role", account, "--verb=list,watch", "--resource=endpointslices")
        kubectl("create", "rolebinding", account, f"--role={account}", f"--serviceaccount=shop:{account}")
        (self.home / "token").write_text(self.token("shop", account))

    def settings(self):
        url = f"https://{self.address}"
        return f'discovery.kubernetes = {{ url = "{url}", ca = "{self.ca}", token_file = "{self.home}/token" }}'

    def add_slice(self, name, service, endpoints, **fields):
        metadata = {"name": name, "labels": {"kubernetes.io/service-name": service}}
        defaults = {"addressType": "IPv4", "ports": [{"name": "http", "port": 8080}]}
        self.call("POST", SLICES, defaults | {"metadata": metadata, "endpoints": endpoints} | fields)

    def change_slice(self, name, **fields):
        self.call("PATCH", f"{SLICES}/{name}", fields)

    def delete_slice(self, name):
        self.call("DELETE", f"{SLICES}/{name}")


def endpoint(address, **conditions):
    return {"addresses": [address], "conditions": conditions}


def kubectl(*arguments):
    return run("kubectl", "--namespace=shop", *arguments)


SLICES = "/apis/discovery.k8s.io/v1/namespaces/shop/endpointslices"
