"""Two control planes as two regions of one fleet, with the same resources."""

from controlled import PLAN, REGIONS, ControllerCase, rule
from harness import eventually

BOTH = {"annotations": {REGIONS: "eu-central,us-east"}}


class Regions(ControllerCase):
    regions = ("eu-central", "us-east")

    @classmethod
    def setUpClass(cls):
        super().setUpClass()
        for site in cls.sites:
            site.install_gateway_api()
            site.gateway("shop/edge")

    def deploy(self, name, metadata):
        """Creates a namespace with a route in both clusters, and returns the names of their pods."""
        pods = []
        for site in self.sites:
            site.create("Namespace", name, metadata)
            pods.append(site.service(f"{name}/web").name)
            site.route(f"{name}/web", f"{name}.test", rule("web"))
            site.until_condition(f"{name}/web", "Accepted")
        return pods

    def test_limited_namespace_is_served_only_in_its_region(self):
        eu_pod, _ = self.deploy("limited", BOTH | {"labels": {PLAN: "eu"}})
        for site in self.sites:
            site.until_answer(eu_pod, "limited.test")
            self.assertEqual({site.answer("limited.test") for _ in range(10)}, {eu_pod})
        self.sites[0].patch("EndpointSlice", "limited/web", endpoints=[])
        for site in self.sites:
            eventually("requests are refused", lambda site=site: site.answer("limited.test") != eu_pod)
            self.assertLessEqual({site.answer("limited.test") for _ in range(10)}, {502, 503})

    def test_unrestricted_namespace_fails_over(self):
        eu, us = self.sites
        eu_pod, us_pod = self.deploy("open", BOTH)
        eu.until_answer(eu_pod, "open.test")
        us.until_answer(us_pod, "open.test")
        eu.patch("EndpointSlice", "open/web", endpoints=[])

        def has_moved():
            answer = eu.answer("open.test")
            if answer not in (eu_pod, us_pod):
                raise RuntimeError(f"a request got {answer}")
            return answer == us_pod

        eventually("the other region serves", has_moved)

    def test_other_translation_is_a_conflict_until_the_owner_gives_up_the_host(self):
        eu, us = self.sites
        eu_pod, us_pod = (site.service("shop/web").name for site in self.sites)
        eu.route("shop/local", "local.test", rule("web"))
        eu.until_condition("shop/local", "Accepted")
        us.route("shop/local", "local.test", rule("web"))
        us.until_condition("shop/local", "HostConflict")
        us.until_answer(eu_pod, "local.test")
        eu.delete("HTTPRoute", "shop/local")
        us.until_condition("shop/local", "Accepted")
        eu.until_answer(us_pod, "local.test")
