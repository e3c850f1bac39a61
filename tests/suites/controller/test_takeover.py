"""A controller that serves the class of ingress-nginx in place, with its defaults and with labels."""

import contextlib
import json
import time
from collections.abc import Iterator
from http.client import HTTPConnection

from controlled import ControllerCase, secret_data
from harness import TIMEOUT_S, Echo, eventually, self_signed
from test_ingress import annotated, check, path, pattern, verdicts

NGINX = "k8s.io/ingress-nginx"


class Takeover(ControllerCase):
    flags = (f"--controller-name={NGINX}", "--nginx-defaults", "--request-labels", "--publish-address=192.0.2.1")
    web: str

    @classmethod
    def setUpClass(cls) -> None:
        super().setUpClass()
        cls.site.create("IngressClass", "nginx", spec={"controller": NGINX})
        cls.web = cls.site.service("shop/web").name

    def ingress(self, name: str, host: str, *paths: dict, annotations: dict | None = None, **spec: object) -> None:
        rules = [{"host": host, "http": {"paths": paths}}]
        self.site.create("Ingress", f"shop/{name}", annotated(annotations or {}), spec={"ingressClassName": "nginx", "rules": rules} | spec)

    def test_hsts_and_the_config_map(self) -> None:
        host = "hsts.test"
        ca, key = self_signed(self.directory, host)
        self.site.create("Secret", "shop/tls", type="kubernetes.io/tls", data=secret_data(ca, key))
        self.ingress("hsts", host, path("/", "web"), tls=[{"hosts": [host], "secretName": "tls"}])
        self.site.until_answer(self.web, host, ca=ca)
        sent = [self.site.request(host, ca=one).headers["strict-transport-security"] for one in (ca, None)]
        self.assertEqual(sent, ["max-age=31536000; includeSubDomains", None])
        kubeconfig = str(self.site.cluster.home / "kubeconfig")
        self.assertEqual(verdicts(check("--json", KUBECONFIG=kubeconfig))["shop/hsts"], "same")
        self.site.create("ConfigMap", "shop/ingress-nginx-controller", data={"hsts-preload": "true"})
        self.assertEqual(verdicts(check("--json", KUBECONFIG=kubeconfig))["shop/hsts"], "loses")

    def test_upload_is_buffered_and_limited(self) -> None:
        class Upload(Echo):
            def do_POST(self) -> None:
                self.rfile.read(int(self.headers.get("content-length", 0)))
                self.do_GET()

        def parts() -> Iterator[bytes]:
            yield b"hel"
            time.sleep(0.2)
            yield b"lo"

        self.site.service("shop/upload").RequestHandlerClass = Upload
        self.ingress("upload", "upload.test", path("/", "upload"))
        eventually("it is served", lambda: self.site.request("upload.test").status == 200)
        with contextlib.closing(HTTPConnection(self.site.node.address, timeout=TIMEOUT_S)) as connection:
            connection.request("POST", "/", parts(), {"host": "upload.test"})
            self.assertEqual(json.load(connection.getresponse())["content-length"], "5")
        self.assertEqual(self.site.answer("upload.test", headers={"content-length": str(2**20 + 1)}), 413)

    def test_paths_match_as_in_nginx(self) -> None:
        self.ingress("regex", "regex.test", path("/admin", "web"), annotations={"use-regex": "true"})
        self.ingress("plain", "plain.test", pattern("/admin", "web"))
        self.site.until_answer(self.web, "regex.test", "/Admin-api")
        self.site.until_answer(self.web, "plain.test", "/admin-api")
        self.assertEqual(self.site.answer("plain.test", "/Admin"), 404)

    def test_address_and_labels_follow_the_service(self) -> None:
        node = self.site.node
        self.ingress("late", "late.test", path("/", "api"))
        self.site.until_answer(503, "late.test")
        series = '{tenant="late.test",namespace="shop",ingress="late",route="",service='
        eventually("it is counted", lambda: node.metric(f'graticule_rule_requests_total{series}""', "5xx"))
        self.assertEqual(self.site.get("Ingress", "shop/late")["status"], {"loadBalancer": {}})
        self.site.until_answer(self.site.service("shop/api").name, "late.test")
        eventually("it has an address", lambda: self.site.get("Ingress", "shop/late")["status"]["loadBalancer"])
        eventually("it is timed", lambda: node.metric(f'graticule_rule_request_duration_seconds_count{series}"api"'))
        fields = '"namespace":"shop","ingress":"late","service":"api"'
        eventually("it is logged", lambda: fields in (node.home / "access.jsonl").read_text())
