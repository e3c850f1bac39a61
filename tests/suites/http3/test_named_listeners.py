"""HTTP/3 belongs to the default listener."""

from typing import ClassVar

from case import Http3Case, on_both_paths
from harness import Node


class NamedListeners(Http3Case):
    tenants: ClassVar[dict[str, str]] = {"wiki": 'listener = "office"'}
    settings = 'ingress.listeners.office = { http = "{address}:8080", https = "{address}:8443" }'

    @on_both_paths
    def test_tenant_of_another_listener_is_unknown(self, node: Node) -> None:
        self.connect(node).get().served()
        self.assertEqual(self.connect(node, "wiki").get().refusal(), (404, "unknown-tenant"))
