"""Classes and Gateways at separate listeners."""

import ssl

from controlled import CONTROLLER_NAME, HTTP, LISTENER, OFFICE, OFFICE_FLAG, OFFICE_SETTING, ControllerCase, rule, secret_data
from harness import REGIONS, eventually, self_signed

PUBLIC = REGIONS["eu-central"][0]
AT_OFFICE = {"annotations": {LISTENER: "office"}}


class Listeners(ControllerCase):
    flags = f"--publish-address={PUBLIC}", OFFICE_FLAG
    node_settings = OFFICE_SETTING

    @classmethod
    def setUpClass(cls) -> None:
        super().setUpClass()
        cls.site.install_gateway_api()
        cls.web, cls.admin = (cls.site.service(f"shop/{name}").name for name in ("web", "admin"))

    def test_host_has_other_routes_and_certificates_at_each_gateway(self) -> None:
        site, roots = self.site, {}
        for name, metadata, address, service in ("outer", {}, PUBLIC, "web"), ("inner", AT_OFFICE, OFFICE, "admin"):
            roots[address], key = self_signed(self.directory, name, "DNS:both.test,DNS:staff.test")
            site.create("Secret", f"shop/{name}", type="kubernetes.io/tls", data=secret_data(roots[address], key))
            https = {"name": "https", "protocol": "HTTPS", "port": 443, "tls": {"certificateRefs": [{"name": name}]}}
            site.create("Gateway", f"shop/{name}", metadata, spec={"gatewayClassName": "graticule", "listeners": [HTTP, https]})
            site.route(f"shop/{name}", "both.test", rule(service, f"/{service}"), gateway=name)
        site.route("shop/staff", "staff.test", rule("admin"), gateway="inner")
        site.until_answer(self.admin, "staff.test", address=OFFICE, ca=roots[OFFICE])
        for address, expected, own, other in (OFFICE, self.admin, "/admin", "/web"), (PUBLIC, self.web, "/web", "/admin"):
            site.until_answer(expected, "both.test", own, address=address, ca=roots[address])
            self.assertEqual(site.answer("both.test", other, address=address), 404)
        self.assertEqual(site.answer("staff.test"), 404)
        self.assertRaises(ssl.SSLError, site.answer, "staff.test", ca=roots[OFFICE])
        addresses = [{"type": "IPAddress", "value": OFFICE}]
        eventually("it has its address", lambda: site.get("Gateway", "shop/inner")["status"].get("addresses") == addresses)

    def test_internal_class_is_refused_until_it_has_a_listener(self) -> None:
        site = self.site
        site.create("IngressClass", "nginx-internal", spec={"controller": CONTROLLER_NAME})
        site.plain_ingress("shop/wiki", "wiki.test", "admin", "nginx-internal")
        eventually("it is told why", lambda: "NotSeparated" in str(site.events("shop/wiki")))
        self.assertEqual(site.answer("wiki.test"), 404)
        site.patch("IngressClass", "nginx-internal", metadata=AT_OFFICE)
        site.until_answer(self.admin, "wiki.test", address=OFFICE)
        self.assertEqual(site.answer("wiki.test"), 404)
        status = {"loadBalancer": {"ingress": [{"ip": OFFICE}]}}
        eventually("it has its address", lambda: site.get("Ingress", "shop/wiki")["status"] == status)

    def test_internal_gateway_is_refused_also_after_a_restart(self) -> None:
        self.site.gateway("shop/private")
        for name in "before", "after":
            self.site.route(f"shop/{name}", f"{name}.test", rule("admin"), gateway="private")
            self.assertIn("no listener of its own", self.site.until_condition(f"shop/{name}", "NoMatchingParent")["message"])
            self.site.controller.stop()
            self.site.controller.start()
