"""Installs the Helm chart with the commands of the guides, and runs its pods."""

import contextlib
import json
import re
import ssl
import tomllib
from http.client import HTTPConnection
from pathlib import Path
from urllib.error import HTTPError
from urllib.parse import urlsplit
from urllib.request import Request, urlopen

from cluster import EXAMPLES, kubectl
from guided import CHART, HOST, NAME, Guided
from harness import eventually, new_signer, run, self_signed
from kubelet import AppPod
from traffic import Load, post, receive, send


class Chart(Guided):
    @classmethod
    def setUpClass(cls):
        super().setUpClass()
        cls.follow("kubernetes.md", "Install without the controller")

    def test_guides_lead_to_two_regions_and_scale_from_zero(self):
        self.assertEqual(len(self.listeners()), 2)
        for listener in self.listeners():
            self.assertIn(post(listener, HOST), self.kubelet.apps())
        self.add_second_cluster()
        self.upgrade_under_load()
        self.fail_over()
        self.scale_from_zero()
        self.block_with_sidecar()

    def add_second_cluster(self):
        self.follow("kubernetes.md", "Add a cluster without the controller")
        for node in self.nodes() + self.nodes("shop-us"):
            eventually("all are connected", lambda node=node: len(re.findall("alive +usable", node.execute_inside("status"))) == 3)
        self.assertIn(post(self.listeners("shop-us")[0], HOST), self.kubelet.apps("shop-us"))

    def upgrade_under_load(self):
        """Adds a server certificate and the firewall to the upgrade of the guide, because upgrades are slow."""
        certificate, key = self_signed(self.directory, HOST)
        kubectl("create", "secret", "tls", "shop", f"--cert={certificate}", f"--key={key}")
        rule = """SecRule ARGS "@streq own" "id:1,phase:2,pass,setvar:'tx.anomaly_score_pl1=+5'\""""
        kubectl("create", "configmap", "rules", f"--from-literal=own.conf={rule}")
        self.sh("options='--set tlsSecrets={shop} --set waf.enabled=true,waf.ownRulesConfigMap=rules'")
        # The clients of this test use cleartext, also once the host has a certificate.
        self.sh("sed -i '1a redirect_http = false' fleet/tenants/shop.toml; publish -n shop; publish --context us -n shop-us")
        old = set(self.listeners())
        with Load(self.listeners, HOST):
            self.follow("autoscaling.md", "KEDA")
        self.assertEqual(len(set(self.listeners()) - old), 2)
        node = self.nodes()[0]
        connection = HTTPConnection(node.address, node.ports["https"])
        connection.connect()
        connection.sock = ssl.create_default_context(cafile=certificate).wrap_socket(connection.sock, server_hostname=HOST)
        connection.request("GET", "/", headers={"host": HOST})
        self.assertIn(receive(connection), self.kubelet.apps())

    def block_with_sidecar(self):
        node = self.nodes()[0]

        def status(query):
            with contextlib.closing(HTTPConnection(node.address, node.ports["http"])) as connection:
                connection.request("GET", f"/guarded?q={query}", headers={"host": HOST})
                return connection.getresponse().status

        self.sh("""echo 'route = [{ path_prefix = "/guarded", waf = true }]' >> fleet/tenants/shop.toml; publish -n shop""")
        eventually("the firewall blocks", lambda: [status(query) for query in ("/etc/passwd", "own", "chair")] == [403, 403, 200])
        root = Path(f"/proc/{node.sidecars[0].child.pid}/root")
        for secret in "etc/graticule/mesh", "var/run/secrets/kubernetes.io/serviceaccount/token":
            self.assertFalse((root / secret).exists(), secret)

    def fail_over(self):
        with Load(self.listeners, HOST) as load:
            # The last pods get requests while they pass their probe, and would break those in flight when they end.
            for app in self.kubelet.workloads(AppPod):
                app.is_ready = False
            eventually("the other region serves", lambda: self.kubelet.apps("shop-us") & set(load.served))
            kubectl("scale", "deployment/api", "--replicas=0")
            eventually("the app has ended", lambda: not self.kubelet.apps())

    def scale_from_zero(self):
        """Does what the example tells KEDA to do."""
        example = (EXAMPLES / "keda.yaml").read_text()
        url = urlsplit(re.search(r"url: (\S+)", example)[1])
        service, namespace, _ = url.hostname.split(".")
        ports = self.cluster.call("GET", f"/api/v1/namespaces/{namespace}/services/{service}")["spec"]["ports"]
        (port,) = [port["targetPort"] for port in ports if port["port"] == url.port]
        admins = [f"http://{node.address}:{node.ports[port]}" for node in self.nodes()]
        headers = {"authorization": "Bearer " + self.sh('printf %s "$token"')}

        def get(url):
            with urlopen(Request(url, headers=headers)) as response:
                return json.load(response)

        # The pool may have had no backend for 10 s by now, and would then get its requests back only gradually.
        self.sh("echo 'spill = false' >> fleet/tenants/shop.toml")
        self.sh("""echo 'pools.eu-central.wait_for_backends = "90s"' >> fleet/tenants/shop.toml; publish -n shop""")
        eventually("the pools wait", lambda: all(get(f"{admin}/v1/pools")[0]["scaled_to_zero"] for admin in admins))
        demand = f"{admins[0]}{url.path}?{url.query}"
        with self.assertRaisesRegex(HTTPError, "401"):
            urlopen(demand)
        requests = [send(listener, HOST) for listener in self.listeners()]
        eventually("one node reports the requests of both", lambda: get(demand)["waiting"] == 2)
        self.assertGreaterEqual(get(demand)[re.search(r"valueLocation: (\S+)", example)[1]], 2)
        node = self.nodes()[0]
        with urlopen(f"http://{node.address}:{node.ports['metrics']}/metrics") as response:
            self.assertRegex(response.read().decode(), r'graticule_pool_demand\{tenant="shop",pool="default"\} [1-9]')
        kubectl("scale", "deployment/api", "--replicas=1")
        self.assertEqual({receive(request) for request in requests}, self.kubelet.apps())

    def test_node_has_no_privileges_and_writes_to_its_volume(self):
        node = self.nodes()[0]
        status = Path(f"/proc/{node.child.pid}/status").read_text()
        for line in r"Name:\tgraticule\n", r"Uid:\t10001\t", r"CapBnd:\t0+\n", r"NoNewPrivs:\t1":
            self.assertRegex(status, line)
        mounts = [line.split() for line in Path(f"/proc/{node.child.pid}/mounts").read_text().splitlines()]
        self.assertEqual([mount[1] for mount in mounts if mount[3].startswith("rw")], ["/var/lib/graticule"])
        self.assertTrue((self.cluster.home / f"data-{node.name}/generation").read_text())

    def test_account_may_only_watch_the_slices_of_its_namespace(self):
        def rules(account, namespace):
            table = kubectl("auth", "can-i", "--list", f"--as=system:serviceaccount:shop:{account}", "-n", namespace)
            return {" ".join(line.split()) for line in table.splitlines()}

        self.assertEqual(rules(NAME, "shop") - rules("default", "shop"), {"endpointslices.discovery.k8s.io [] [] [list watch]"})
        self.assertEqual(rules(NAME, "default"), rules("default", "default"))

    def test_one_of_two_pods_may_be_evicted(self):
        path = f"/apis/policy/v1/namespaces/shop/poddisruptionbudgets/{NAME}"
        expected = {"expectedPods": 2, "disruptionsAllowed": 1}
        eventually("the budget is computed", lambda: self.cluster.call("GET", path)["status"].items() >= expected.items())

    def test_service_keeps_client_addresses(self):
        self.assertEqual(kubectl("get", "service", NAME, "-o=jsonpath={.spec.externalTrafficPolicy}"), "Local")

    def test_api_server_accepts_the_hpa(self):
        self.assertIn("created", kubectl("create", "--dry-run=server", "-f", EXAMPLES / "hpa.yaml"))

    def test_api_server_and_node_accept_other_values(self):
        root = new_signer(self.directory / "root.key")
        settings = {
            "limits": {"requests_in_flight_max": 1_000_000},
            "geo": {"embedded": False, "overrides": {"10.0.0.0/8": "DE"}},
        }
        for values in (
            {"hostNetwork": True, "discovery": {"allNamespaces": True}, "settings": settings, "nodeSelector": {"edge": "true"}},
            {"ipv6": True, "discovery": {"namespaces": ["shop", "default"]}, "settings": {"acme": {"email": "a@shop.example"}}},
            {"documents": {"configMap": ""}, "discovery": {"kubernetes": False}, "settings": {"history": {"root": [root]}}},
            {"archive": {"url": "s3://example/b", "region": "eu", "endpoint": "https://s3.example", "credentials": True}, "settings": {}},
            {"service": {"type": "ClusterIP"}, "workers": 64, "podLabels": {"team": "edge"}, "settings": {}},
        ):
            with self.subTest(values):
                output = "-o=jsonpath={.data.node\\.toml}"
                text = run("kubectl", "create", "--dry-run=server", "-f-", output, stdin=render(values))
                self.assertLessEqual(values["settings"].items(), tomllib.loads(text).items())
                own = 'name = "a"\n' + text.replace(
                    "mesh = {", 'mesh = { advertise = "10.0.0.1:7400", certificate = "a", key = "b",'
                )
                (self.directory / "node.toml").write_text(own)
                run("graticule", "check", "--written-only", self.directory / "node.toml")

    def test_invalid_values_are_rejected(self):
        for values, message in (
            ({"region": ""}, "/region"),
            ({"replicaCount": 3}, "replicaCount"),
            ({"mesh": {"seeds": ["no-port"]}}, "/mesh/seeds"),
            ({"drain": {"delaySeconds": 60}}, "must be more than"),
            ({"hostNetwork": True, "hostPort": {"enabled": True}}, "exclude each other"),
            ({"documents": {"configMap": ""}}, "nodes need documents"),
            ({"region": "a" * 50}, "set fullnameOverride"),
            ({"settings": {"ingress": {"trusted": [None]}}}, "cannot contain null"),
            ({"settings": {"name": "a"}}, "the same in all pods"),
            ({"settings": {"mesh": {"advertise": "10.0.0.1:7400"}}}, "the same in all pods"),
            ({"settings": {"mesh": {"seeds": []}}, "mesh": {"seeds": ["a:1"]}}, "exclude each other"),
            ({"settings": {"drain": {"deadline": "10s"}}}, "must be more than"),
            ({"settings": {"ingress": {"http": "127.0.0.1:8080"}}}, "can reach"),
            ({"settings": {"ingress": {"tcp": ["0.0.0.0:80"]}}}, "would share the port"),
            ({"extraEnv": [{"name": "GRATICULE_INGRESS__HTTP", "value": "0.0.0.0:81"}]}, "below `settings`"),
            ({"podLabels": {"app.kubernetes.io/name": "a"}}, "selects the pods"),
            ({"archive": {"url": "example"}}, "/archive/url"),
            ({"archive": {"credentials": True}}, "needs archive.url"),
            ({"archive": {"url": "s3://example"}, "settings": {"archive": {"url": "/mnt"}}}, "exclude each other"),
            ({"controller": {"awaitRestore": True}}, "only the first cluster"),
            ({"listeners": {"mesh": {"ports": {"http": 8081, "https": 8444}}}}, "mesh"),
            ({"listeners": {"a": {"ports": {"http": 8080, "https": 8444}}}}, "already uses 8080"),
            ({"listeners": {"a": {"ports": {"http": 8081, "https": 8444}, "service": {"type": "LoadBalancer"}}}}, "public"),
            ({"http3": {"enabled": True}}, "needs HTTPS"),
            ({"http3": {"separateService": True}}, "needs http3.enabled"),
            ({"http3": {"serviceAnnotations": {"a": "b"}}}, "need http3.separateService"),
            ({"service": {"nodePorts": {"https": 30443}}}, "no listener https"),
            ({"service": {"type": "NodePort", "loadBalancerClass": "a"}}, "needs service.type"),
            ({"controller": {"enabled": True, "invitation": "a"}}, "needs a node of the fleet"),
            ({"controller": {"enabled": True, "isolation": "warn"}}, "always enforced"),
            ({"controller": {"enabled": True, "defaultPlan": "gold"}}, "lacks the default plan"),
            ({"controller": {"enabled": True, "plans": {"eu": {"residency": {"alow": ["any"]}}}}}, "residency.allow"),
            ({"controller": {"enabled": True, "plans": {"eu": {"residency": {"allow": ["set:EU"]}}}}}, "fleet.sets.EU"),
            ({"controller": {"enabled": True}, "discovery": {"kubernetes": False}}, "needs discovery.kubernetes"),
            ({"controller": {"enabled": True}, "settings": {"admin": {"signing_key": "a"}}}, "the chart provides"),
        ):
            with self.subTest(values), self.assertRaisesRegex(AssertionError, message):
                render(values)

    def test_plan_may_name_a_set_of_the_values_or_at_an_upgrade_one_of_the_history(self) -> None:
        controller = {"enabled": True, "plans": {"eu": {"residency": {"allow": ["set:EU"]}}}}
        self.assertIn("set:EU", render({"controller": controller | {"fleet": {"sets": {"EU": ["DE"]}}}}))
        self.assertIn("set:EU", render({"controller": controller}, "--is-upgrade"))

    def test_null_removes_a_key_at_every_depth(self) -> None:
        def values(**keys: None) -> dict[str, object]:
            plans = {"default": {"residency": {"allow": ["any"]} | keys}} | keys
            controller = {"enabled": True, "plans": plans, "fleet": {"sets": keys}, "nginxDefaults": keys, "poolDefaults": keys}
            return {"controller": controller, "settings": {"log": keys, "admin": {"tokens": [{"name": "a"} | keys]}} | keys}

        self.assertEqual(render(values(typo=None)), render(values()))
        self.assertEqual(render({"settings": {"acme": None, "workers": None, "mesh": {"listen": None}}}), render({}))

    def test_notes_warn_of_an_address_that_clients_cannot_reach(self) -> None:
        install = ("helm", "install", "other", CHART, "--dry-run=client", "--set=region=eu,controller.enabled=true")
        for values, warns in (
            ("hostPort.enabled=true,service.type=ClusterIP", True),
            ("hostNetwork=true,service.type=ClusterIP", True),
            ("hostPort.enabled=true,service.type=ClusterIP,controller.publishAddresses={192.0.2.1}", False),
            ("hostNetwork=true", False),
            ("service.type=ClusterIP", False),
        ):
            self.assertEqual("WARNING" in run(*install, f"--set={values}"), warns, values)

    def test_pod_and_services_follow_the_settings(self):
        ingress = {"http": "[::]:8081", "https": "[::]:8444", "tcp": ["[::]:5432", "[::]:5433"], "dns": ["[::]:5353"]}
        tokens = [{"name": "cms", "role": "purger", "sha256": "a" * 64, "tenants": ["shop"]}]
        settings = {"ingress": ingress, "workers": 1, "drain": {"deadline": "2m"}, "cache": {"bytes_max": 0}}
        settings |= {"admin": {"tokens": tokens}, "mesh": {"listen": "[::]:7500"}}
        balancer = {"loadBalancerClass": "a.example/b", "loadBalancerSourceRanges": ["10.0.0.0/8"]}
        service = balancer | {"allocateLoadBalancerNodePorts": False, "ports": {"5433": 15433}, "nodePorts": {"http": 30080}}
        created = self.accepted({"settings": settings, "service": service})
        pod = created["StatefulSet", "other-eu-west"]["template"]["spec"]
        (container,) = pod["containers"]
        ports = {port["name"]: port["containerPort"] for port in container["ports"]}
        public = created["Service", "other-eu-west"]
        self.assertEqual(
            [(port["port"], port["protocol"], ports[port["targetPort"]]) for port in public["ports"]],
            [(80, "TCP", 8081), (443, "TCP", 8444), (5432, "TCP", 5432), (15433, "TCP", 5433), (53, "UDP", 5353), (53, "TCP", 5353)],
        )
        self.assertLessEqual(balancer.items(), public.items())
        self.assertEqual([port.get("nodePort") for port in public["ports"]][:2], [30080, None])
        self.assertEqual((ports["mesh"], ports["worker-0"], "worker-1" in ports), (7500, 7501, False))
        self.assertEqual(pod["terminationGracePeriodSeconds"], 125)
        self.assertEqual(container["resources"]["requests"]["memory"], f"{256 + 128}Mi")
        self.assertTrue(created["Service", "other-eu-west-admin"]["publishNotReadyAddresses"])

    def test_named_listener_has_its_own_service_and_class(self) -> None:
        listeners = {"internal": {"ports": {"http": 8081, "https": 8444}}}
        created = self.accepted({"controller": {"enabled": True}, "listeners": listeners})
        (node,) = created["StatefulSet", "other-eu-west"]["template"]["spec"]["containers"]
        ports = {port["name"]: port["containerPort"] for port in node["ports"]}
        for suffix, expected in ("", ["LoadBalancer", 8080, 8443]), ("-internal", ["ClusterIP", 8081, 8444]):
            service = created["Service", f"other-eu-west{suffix}"]
            self.assertEqual([service["type"], *(ports[port["targetPort"]] for port in service["ports"])], expected)
        (controller,) = created["Deployment", "other-eu-west-controller"]["template"]["spec"]["containers"]
        self.assertRegex(" ".join(controller["args"]), r"--listener=internal=\S+/other-eu-west-internal")
        self.assertIn(("IngressClass", "graticule-internal"), created)

    def test_pod_gets_the_secret_of_the_archive_and_time_to_save(self) -> None:
        values = {"archive": {"url": "s3://example", "secret": "own"}, "serviceAccount": {"annotations": {"a.example/role": "eu"}}}
        pod = self.accepted(values)["StatefulSet", "other-eu-west"]["template"]["spec"]
        (volume,) = [volume["name"] for volume in pod["volumes"] if volume.get("secret", {}).get("secretName") == "own"]
        (path,) = [mount["mountPath"] for mount in pod["containers"][0]["volumeMounts"] if mount["name"] == volume]
        self.assertIn(f'archive = {{ "secret_file" = "{path}/secret", "url" = "s3://example" }}', render(values))
        self.assertIn("a.example/role: eu", render(values))
        self.assertEqual(pod["terminationGracePeriodSeconds"], 55 + 25)
        self.assertNotRegex(render({"controller": {"enabled": True}}), "archive|awaitRestore")

    def test_default_certificate_is_a_mounted_secret_or_self_signed(self) -> None:
        self.assertIn("/etc/graticule/tls/default,", render({"tlsSecrets": ["shop"], "defaultTlsSecret": "shop"}))
        self.assertIn('"default_certificate" = true', render({"controller": {"enabled": True}}))

    def test_http3_has_the_ports_of_https_in_one_service_or_its_own(self) -> None:
        def ports(values: dict[str, object], name: str) -> list[tuple[int, str, int | None]]:
            # Kubernetes assigns ports above 30085 at random, also to the installed Service.
            service = {"httpsPort": 4443, "nodePorts": {"https": 30043}, "allocateLoadBalancerNodePorts": False}
            created = self.accepted({"tlsSecrets": ["shop"], "service": service} | values)
            (container,) = created["StatefulSet", "other-eu-west"]["template"]["spec"]["containers"]
            targets = {(port["name"], port["protocol"]): port["containerPort"] for port in container["ports"]}
            secure = [port for port in created["Service", name]["ports"] if targets[port["targetPort"], port["protocol"]] == 8443]
            return [(port["port"], port["protocol"], port.get("nodePort")) for port in secure]

        tcp = (4443, "TCP", 30043)
        self.assertEqual(ports({"http3": {"enabled": True}}, "other-eu-west"), [tcp, (4443, "UDP", 30043)])
        self.assertEqual(ports({"settings": {"ingress": {"http3": True}}}, "other-eu-west"), [tcp, (4443, "UDP", 30043)])
        separate: dict[str, object] = {"http3": {"enabled": True, "separateService": True}}
        self.assertEqual(ports(separate, "other-eu-west"), [tcp])
        self.assertEqual(ports(separate, "other-eu-west-http3"), [(4443, "UDP", None)])
        self.assertRegex(render({"controller": {"enabled": True}} | separate), '"http3" = true.*"redirect_port" = 443')
        self.assertNotIn("http3", render({"tlsSecrets": ["shop"]}))

    def test_client_side_upgrade_cannot_break_https_by_adding_http3(self) -> None:
        kubectl("create", "namespace", "patched")
        install = ("helm", "upgrade", "--install", "other", CHART, "--namespace=patched", "--set=region=eu,replicas=0,tlsSecrets={shop}")
        run(*install, "--server-side=false")
        with self.assertRaisesRegex(AssertionError, "would break HTTPS"):
            run(*install, "--set=http3.enabled=true")
        for flags, expected in (
            (["--set=http3.enabled=true,http3.skipUpgradeCheck=true", "--server-side=true"], "TCP TCP UDP"),
            (["--set=http3.enabled=false"], "TCP TCP"),
        ):
            run(*install, *flags)
            self.assertEqual(kubectl("get", "service/other-eu", "-n", "patched", "-o=jsonpath={.spec.ports[*].protocol}"), expected)

    def test_memory_request_covers_the_defaults_and_stays_below_a_limit(self):
        for resources, expected in ({}, f"{256 + 256 + 2 * 128}Mi"), ({"limits": {"memory": "300Mi"}}, None):
            (container,) = self.accepted({"resources": resources})["StatefulSet", "other-eu-west"]["template"]["spec"]["containers"]
            self.assertEqual(container["resources"]["requests"].get("memory"), expected)

    def test_memory_request_reads_sizes_with_units(self) -> None:
        settings = {"cache": {"bytes_max": "1GiB"}, "ingress": {"limits": {"buffered_bytes_max": "64 MiB"}}}
        self.assertIn(f"memory: {256 + 1024 + 2 * 64}Mi", render({"settings": settings}))

    def test_default_stores_fit_the_volume(self) -> None:
        for size, calls, records in ("1Gi", 256 << 20, 256 << 10), ("1.5G", 375_000_000, 375_000_000 // 1024), ("1Ti", 2 << 30, 1_000_000):
            rendered = render({"persistence": {"size": size}, "settings": {"calls": {}, "usage": {}}})
            self.assertIn(f'calls = {{ "bytes_max" = {calls} }}', rendered)
            self.assertIn(f'usage = {{ "records_max" = {records} }}', rendered)
        rendered = render({"settings": {"calls": {"bytes_max": "5GiB"}}})
        self.assertIn('calls = { "bytes_max" = "5GiB" }', rendered)
        self.assertNotIn("usage = ", rendered)

    def test_optional_objects_are_rendered_on_demand(self):
        def kinds(values, *flags):
            return set(re.findall(r"^kind: (\w+)", render(values, *flags), re.MULTILINE))

        self.assertEqual(kinds({"podMonitor": {"enabled": True}}) - kinds({}), {"PodMonitor", "PrometheusRule"})
        controller = {"controller": {"enabled": True}}
        self.assertEqual(kinds(controller, "--api-versions=gateway.networking.k8s.io/v1") - kinds(controller), {"GatewayClass"})
        self.assertEqual(render(controller), render(controller), "Argo CD compares renderings")

    def accepted(self, values):
        """Returns the `spec` of each object by its kind and name, as the API server would store it."""
        output = run("kubectl", "create", "--dry-run=server", "-f-", "-o=json", stdin=render(values))
        objects = json.loads("[" + output.replace("}\n{", "},{") + "]")
        return {(each["kind"], each["metadata"]["name"]): each.get("spec") for each in objects}

    def test_default_image_has_the_version_of_the_node(self):
        self.assertIn(f'image: "graticule:{run("graticule", "--version").split()[1]}"', render({}))


def render(values, *flags):
    return run("helm", "template", "other", CHART, "-f-", *flags, stdin=json.dumps({"region": "eu-west"} | values))
