"""Discovery in more namespaces than a node watches."""

from cluster import Cluster, endpoint, kubectl
from harness import Case, Fleet, eventually
from traffic import App, pool, route_apps, until_backends, until_served


class ManyNamespaces(Case):
    def test_service_is_followed_although_another_tenant_has_all_watches(self) -> None:
        route_apps()
        cluster = self.enterContext(Cluster(self.directory))
        kubectl("create", "namespace", "shop")
        cluster.authorize("reader")
        kubectl("create", "clusterrole", "reader", "--verb=list,watch", "--resource=endpointslices")
        kubectl("create", "clusterrolebinding", "reader", "--clusterrole=reader", "--serviceaccount=shop:reader")
        fleet = self.enterContext(Fleet(self.directory, cluster.settings(), ("eu-central",)))
        fleet.add_tenant("large", backend='", "'.join(f"kubernetes:team-{number}/api" for number in range(1_000)))
        fleet.start()
        node = fleet["eu-central-1"]

        def is_listed() -> bool:
            return all("no EndpointSlice" in str(source["last_error"]) for source in pool(node, "large")["sources"])

        eventually("all namespaces are listed", is_listed)
        cluster.add_slice("late", "late", [endpoint("10.245.13.1")])
        fleet.add_tenant("late", backend="kubernetes:shop/late")
        eventually("the tenant is active", lambda: any(pool["tenant"] == "late" for pool in node.get_json("/v1/pools")))
        until_backends(node, "late", ["10.245.13.1:8080"])
        cluster.change_slice("late", endpoints=[endpoint("10.245.13.2")])
        until_backends(node, "late", ["10.245.13.2:8080"])
        until_served(node, "late", [self.enterContext(App("10.245.13.2"))])
