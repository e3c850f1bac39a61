"""Sells to one customer, bills and erases it, with nothing but the generated client and its types."""

import importlib
from typing import Any

from fleet import Fleet, eventually

TENANT = "customer"


class Customer:
    """Needs the generated package `admin_client`. Its modules exist only at run time, so their types are unknown here."""

    def __init__(self, fleet: Fleet, client: Any) -> None:
        self.fleet = fleet
        self.client = client
        self.models: Any = importlib.import_module("admin_client.models")

    def call(self, operation: str, statuses: tuple[int, ...], *names: str, **options: Any) -> Any:
        module = importlib.import_module(f"admin_client.api.tenants.{operation}")
        response = module.sync_detailed(*names, client=self.client, **options)
        assert response.status_code in statuses, f"{operation}: {response.status_code} {response.content}"
        return response.parsed

    def run(self) -> None:
        self.sign_up()
        self.sell()
        self.manage_keys()
        self.bill()
        self.erase()
        print("the generated client has sold to a customer, billed and erased it", flush=True)

    def sign_up(self) -> None:
        models = self.models
        metadata = models.TenantDocumentMetadata.from_dict({"stripe": "cus_007"})
        residency = models.TenantDocumentResidency(allow=["any"])
        document = models.TenantDocument(plan="free", residency=residency, metadata=metadata)
        self.call("put_tenant", (201, 202), TENANT, body=document)
        found = self.call("list_tenants", (200,), metadata="stripe=cus_007")
        assert [tenant.id for tenant in found.items] == [TENANT], found

    def sell(self) -> None:
        models = self.models

        def patch(size: int) -> Any:
            sizes = models.ValuesPatchBudgetsType0.from_dict({"monthly": size})
            return models.TenantPatch(values=models.ValuesPatch(billing_day=15, budgets=sizes))

        refusal = self.call("patch_tenant", (422,), TENANT, body=patch(2_000_000_000))
        assert refusal.pointer == "/values/budgets/monthly", refusal
        changed = self.call("patch_tenant", (200, 202), TENANT, body=patch(500))
        assert changed.document.values.billing_day == 15, changed
        top_up = models.NewTopUp(budget="monthly", amount=70)
        for statuses in (201, 202), (200, 202):
            assert self.call("put_top_up", statuses, TENANT, "pi_3Mt", body=top_up).amount == "70"
        assert self.call("get_top_up", (200,), TENANT, "pi_3Mt").budget == "monthly"
        eventually("the quota has grown", lambda: self.call("list_quotas", (200,), TENANT)[0].limit == 570)
        assert self.call("delete_top_up", (200, 202), TENANT, "pi_3Mt").existed

    def manage_keys(self) -> None:
        models = self.models
        first, repeated = (
            self.call("create_key", (200, 201, 202), TENANT, "app", body=models.NewKey(), idempotency_key="order-1")
            for _ in range(2)
        )
        assert first.key and not repeated.key and repeated.name == first.name, repeated
        expiry = models.KeyPatch(expires="2099-01-01")
        assert self.call("patch_key", (200, 202), TENANT, "app", first.name, body=expiry).expires == "2099-01-01"
        pending = self.call("patch_consumer", (200, 202), TENANT, "app", body=models.ConsumerPatch(pending=True))
        assert pending.document.pending, pending
        approved = self.call("patch_consumer", (200, 202), TENANT, "app", body=models.ConsumerPatch(pending=None))
        assert "pending" not in approved.document.to_dict(), approved
        assert [key.name for key in self.call("list_keys", (200,), TENANT, "app").items] == [first.name]

    def bill(self) -> None:
        for node in self.fleet.nodes:
            eventually(f"{node.name} serves the customer", lambda node=node: node.status_for(TENANT) == 200)

        def billed() -> bool:
            totals = self.call("get_usage", (200,), TENANT).totals
            return sum(total.requests for total in totals if total.plan == "free") >= len(self.fleet.nodes)

        eventually("the usage is known", billed)

    def erase(self) -> None:
        self.call("delete_tenant", (200, 202), TENANT)
        eventually("the texts are erased", lambda: self.call("erase_texts", (200, 202), TENANT).existed)
        eventually("all nodes have erased", lambda: self.call("get_erasure", (200,), TENANT, wait=True).complete)
