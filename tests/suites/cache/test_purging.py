"""`graticule purge` in a fleet, and the token that may only purge."""

import os
import signal
import subprocess
import threading
from unittest import mock
from urllib.error import HTTPError
from urllib.request import Request, urlopen

from case import ONLY_EU, CacheCase, settle
from harness import TIMEOUT_S, eventually, new_token


class PurgeCase(CacheCase):
    @classmethod
    def prepare(cls):
        cls.add_tenant("other", 'cache.ignore_query = ["utm_source"]')
        cls.add_tenant("callers", 'cache.per = "caller"')
        cls.enterClassContext(mock.patch.dict(os.environ, GRATICULE_TOKEN=cls.add_token("operator")))
        cls.purger = cls.add_token("purger", "--tenant", "shop")

    @classmethod
    def add_token(cls, role, *options):
        token, table = new_token(role, *options)
        for node in cls.fleet.nodes:
            with (node.home / "node.toml").open("a") as settings:
                settings.write(table)
        return token

    def purge(self, *arguments):
        self.edge.admin("purge", *arguments)

    def try_command(self, *arguments):
        return graticule(*arguments, "--admin", f"{self.edge.address}:9901")

    def assert_purges(self, arguments, purged, kept=()):
        """Checks at both nodes which requests, each given by its options, get a new response after a purge."""

        def read(requests):
            return [self.text(node=node, **options) for options in requests for node in self.fleet.nodes]

        purged_before = read(purged)
        kept_before = read(kept)
        self.assertEqual(read(purged), purged_before)
        self.purge(*arguments)
        purged_after = read(purged)
        self.assertFalse(set(purged_after) & set(purged_before))
        self.assertEqual(read(purged), purged_after)
        self.assertEqual(read(kept), kept_before)


class AtEdge(PurgeCase):
    def test_url_covers_all_variants_and_callers(self):
        path = self.origin.add(vary="x-theme").path
        purged = [{"path": path, "tenant": "callers", "x_theme": theme, "cookie": f"id={id}"} for theme in "ab" for id in "12"]
        kept = [{"path": path + rest, "tenant": "callers"} for rest in ("/a", "?a")]
        self.assert_purges(["callers", "--url", f"http://callers.test{path}"], purged, kept)

    def test_url_is_read_like_that_of_a_request(self):
        path = self.origin.add().path
        purged = [{"path": f"{path}?page=2", "tenant": "other"}, {"path": f"{path}?page=2", "host": "Other.test.:80"}]
        self.assert_purges(["other", "--url", f"http://OTHER.test:80{path}?utm_source=mail&page=2"], purged)

    def test_url_matches_every_percent_encoding(self):
        path = self.origin.add().path
        purged = [{"path": path + rest} for rest in ("/%C3%B6?f%5Bq%5D=%C3%B6+1", "/%c3%b6?f[q]=%c3%b6%201")]
        self.assert_purges(["shop", "--url", f"http://shop.test{path}/ö?f[q]=ö 1"], purged, [{"path": f"{path}/%C3%B6"}])

    def test_trailing_star_stands_for_any_text_and_another_is_refused(self):
        path = self.origin.add(cache_tag="list, product-7").path
        purged = [{"path": path + rest} for rest in ("/thumb", "/thumbs/1.png?v=2")]
        self.assert_purges(["shop", "--url", f"http://shop.test{path}/thumb*"], purged, [{"path": f"{path}/logo"}])
        self.assert_purges(["shop", "--tag", "product-*"], purged, [{"path": self.origin.add(cache_tag="products").path}])
        for selection in ("--url", "http://shop.test/*.png"), ("--tag", "*-7"):
            self.assertIn("not at its end", self.try_command("purge", "shop", *selection).stderr)

    def test_prefix_ends_at_a_segment(self):
        path = self.origin.add().path
        purged = [{"path": path + rest} for rest in ("/a", "/a?b", "/a/", "/a/b/c")]
        self.assert_purges(["shop", "--prefix", f"http://shop.test{path}/a"], purged, [{"path": path}, {"path": f"{path}/ab"}])

    def test_tag_is_read_from_both_headers_and_belongs_to_one_tenant(self):
        for headers in {"surrogate_key": "list item-7"}, {"cache_tag": "list, item-7"}:
            path = self.origin.add(**headers).path
            kept = [{"path": self.origin.add(cache_tag="item-70").path}, {"path": path, "tenant": "other"}]
            self.assert_purges(["shop", "--tag", "item-7"], [{"path": path}], kept)

    def test_response_that_is_being_fetched_is_purged(self):
        for kind in "--url", "--tag", "--all":
            with self.subTest(kind):
                resource = self.origin.add(cache_tag="late")
                values = {"--url": [f"http://shop.test{resource.path}"], "--tag": ["late"], "--all": []}
                with resource.held():
                    earlier = self.start(resource.path)
                    resource.until_requested()
                    self.purge("shop", kind, *values[kind])
                    later = self.start(resource.path)
                    settle()
                self.assertEqual([earlier.text(), later.text()], ["1", "2"])
                self.assertNotEqual(self.text(resource.path), "1")

    def test_late_revalidation_does_not_restore_a_purged_entry(self):
        purged = threading.Event()

        def respond(request):
            if "if-none-match" in request.headers:
                purged.wait()
                request.reply(status=304, etag='"a"')
            else:
                request.reply(cache_control="max-age=60, stale-while-revalidate=3600", age=100, etag='"a"', cache_tag="old")

        resource = self.origin.add(respond)
        self.assertEqual([self.text(resource.path), self.text(resource.path)], ["1", "1"])
        resource.until_requested(2)
        self.purge("shop", "--tag", "old")
        purged.set()
        settle()
        self.assertEqual(self.text(resource.path), "3")

    def test_post_invalidates_its_url_on_both_nodes_that_it_passes(self):
        path = self.origin.add().path
        before = {self.text(path, node=node) for node in self.fleet.nodes}
        self.text(path, method="POST", body="change")
        self.assertFalse(before & {self.text(path, node=node) for node in self.fleet.nodes})

    def test_purger_may_only_purge_its_tenants(self):
        path = self.origin.add().path
        self.assert_purges(["shop", "--all", "--token", self.purger], [{"path": path}], [{"path": path, "tenant": "other"}])
        before = self.text(path, "other")
        for command in ["purge", "other", "--all"], ["drain"]:
            done = self.try_command(*command, "--token", self.purger)
            self.assertNotEqual(done.returncode, 0)
            self.assertIn("Insufficient role", done.stderr)
        self.assertEqual(self.text(path, "other"), before)
        for page in "/v1/tenants", "/v1/pools", "/metrics":
            with self.assertRaisesRegex(HTTPError, "403"):
                urlopen(Request(f"http://{self.edge.address}:9901{page}", headers={"authorization": f"Bearer {self.purger}"}))


class AtServingNode(AtEdge):
    residency = ONLY_EU


class UnreachableNode(PurgeCase):
    def test_command_names_the_node_and_the_purge_reaches_it_later(self):
        path = self.origin.add().path
        self.assertEqual([self.text(path, node=self.serving) for _ in range(2)], ["1", "1"])
        self.serving.child.send_signal(signal.SIGSTOP)
        eventually("the edge has lost its peer", lambda: "dead" in self.try_command("status").stdout)
        done = self.try_command("purge", "shop", "--all", "--token", self.purger)
        self.serving.child.send_signal(signal.SIGCONT)
        self.assertEqual(done.returncode, 1, done.stderr)
        self.assertIn(self.serving.name, done.stdout + done.stderr)
        eventually("the purge has arrived", lambda: self.text(path, node=self.serving) != "1")


class UnknownNode(PurgeCase):
    def test_node_that_restarts_in_a_partition_reports_no_success(self):
        self.serving.child.send_signal(signal.SIGSTOP)
        self.edge.kill()
        self.edge.start()
        self.edge.until_ready()
        done = self.try_command("purge", "shop", "--all")
        self.assertEqual(done.returncode, 1, done.stdout)
        self.assertIn(self.serving.region, done.stderr)


def graticule(*arguments):
    return subprocess.run(["graticule", *arguments], capture_output=True, text=True, timeout=TIMEOUT_S, check=False)
