"""An application that follows a deleted one continues its counts, and the team keeps seeing the usage of both."""

import csv
from concurrent.futures import ThreadPoolExecutor

from case import PLANS, PortalCase, write
from harness import eventually
from steps import create_application, issue_key, opened, request_access, succeeded
from visitor import Visitor

LINEAGE_CHARS = len("/applications/app-0123456789ab")


class Successors(PortalCase):
    @classmethod
    def prepare(cls) -> None:
        plan = PLANS["auto"].replace("10000/month", "3/lifetime")
        write(cls.fleet.documents / "plans/small.toml", "adjustable.budgets.monthly.top_up_max = 10\n" + plan)
        write(cls.fleet.documents / "plans/slow.toml", plan.replace('quota = "3/lifetime"', 'rate = "1/d", burst = 1'))

    def use(self, tenant: str, developer: Visitor, name: str, expected: list[int]) -> str:
        """Creates an application, and checks the statuses of its first calls."""
        application = create_application(developer, name)
        request_access(developer, application, "invoices")
        key = issue_key(developer, application)
        statuses = [self.request(tenant, "/billing/invoices", key, developer.node, "POST").status for _ in expected]
        self.assertEqual(statuses, expected, name)
        return application

    def until_usage(self, developer: Visitor, expected: dict[str, int]) -> None:
        def check() -> bool:
            found: dict[str, int] = {}
            for row in csv.DictReader(opened(developer, "/usage.csv").body.decode().splitlines()):
                found[row["application"]] = found.get(row["application"], 0) + int(row["requests"])
            self.assertEqual(found, expected)
            return True

        eventually("the usage is complete", check)

    def test_team_or_person_keeps_its_count_and_usage_and_others_inherit_nothing(self) -> None:
        for own, foreign in ((["red"], ["blue"]), ([], [])):
            tenant = self.sign_up(plan="small")
            developer, stranger = self.sign_in(tenant, teams=own), self.sign_in(tenant, teams=foreign, name="Developer B")
            first = self.use(tenant, developer, "First", [200, 200])
            delete(developer, first)
            self.until_usage(developer, {"First (deleted)": 2})
            self.use(tenant, stranger, "Other", [200, 200, 200, 429])

            developer.node = self.american
            second = self.use(tenant, developer, "Second", [200, 429])
            self.assertEqual(developer.get(first).status, 404)
            self.change("DELETE", f"{tenant}/consumers/{name_of(second)}")
            developer.node = self.irish
            third = self.use(tenant, developer, "Third", [429])
            (count,) = self.call("GET", f"{tenant}/quotas?consumer={name_of(third)}")[1]
            self.assertEqual((count["consumer"], count["used"]), (name_of(third), 3))
            self.until_usage(developer, {"First (deleted)": 2, "Second (deleted)": 2, "Third": 1})
            self.until_usage(stranger, {"Other": 4})
            self.assertIn("No calls match", opened(stranger, f"/calls?consumer={name_of(first)}").text)

    def test_count_and_usage_outlast_a_restart_and_a_move(self) -> None:
        tenant = self.sign_up(plan="small", residency={"allow": ["country:US"]})
        developer = self.sign_in(tenant, node=self.american)
        delete(developer, self.use(tenant, developer, "First", [200, 200]))
        self.american.stop()
        self.american.start()
        for node in self.fleet.nodes:
            node.until_ready()
            node.until("all tunnels are usable", lambda node=node: node.usable_peers() == len(self.fleet.nodes) - 1)
        self.change("PATCH", tenant, {"residency": {"allow": ["country:DE"]}})
        developer = self.sign_in(tenant)
        self.use(tenant, developer, "Second", [200, 429])
        self.until_usage(developer, {"First (deleted)": 2, "Second": 2})

    def test_successor_keeps_the_top_ups(self) -> None:
        tenant = self.sign_up(plan="small")
        developer = self.sign_in(tenant)
        first = self.use(tenant, developer, "First", [200] * 3)
        self.change("PUT", f"{tenant}/top-ups/paid", {"budget": "monthly", "amount": 1, "consumer": name_of(first)})
        delete(developer, first)
        self.use(tenant, developer, "Second", [200, 429])

    def test_successor_keeps_the_bucket_of_a_rate_limit(self) -> None:
        tenant = self.sign_up(plan="slow")
        developer = self.sign_in(tenant)
        delete(developer, self.use(tenant, developer, "First", [200]))
        self.use(tenant, developer, "Second", [429])

    def test_each_deleted_application_has_one_successor_among_concurrent_creations(self) -> None:
        tenant = self.sign_up()
        developers = [self.sign_in(tenant, node=node) for node in self.fleet.nodes]
        deleted = [create_application(developers[0], name) for name in ("First", "Second")]
        for application in deleted:
            delete(developers[0], application)
        with ThreadPoolExecutor(len(developers)) as pool:
            lineages = set(pool.map(lambda developer: create_application(developer, "Next")[:LINEAGE_CHARS], developers))
        self.assertEqual(len(lineages), len(developers))
        self.assertLess(set(deleted), lineages)


def delete(developer: Visitor, application: str) -> None:
    succeeded(developer.submit(opened(developer, application).form("Delete application"), confirm="on"))


def name_of(application: str) -> str:
    return application.rpartition("/")[2]
