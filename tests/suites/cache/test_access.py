"""Who gets a stored response, also while backends are down."""

import time

from case import ONLY_EU, CacheCase, consumers
from harness import eventually
from origin import Request

STALE = {"cache_control": "public, max-age=60, stale-if-error=3600", "age": 100}


class AtEdge(CacheCase):
    @classmethod
    def prepare(cls):
        cls.add_tenant("keys", consumers("app", "web") + "cache = true")
        cls.add_tenant("callers", consumers("app", "web") + 'cache.per = "caller"')
        cls.add_tenant("defaults", 'cache = { default_ttl = "1h", stale_while_revalidate = "1h", stale_if_error = "1h" }')
        cls.add_tenant("limited", 'cache = true\nbudgets.all = { rate = "1/h", burst = 3, per = "address" }')
        cls.personal = cls.origin.add()
        cls.add_tenant("routes", f'cache = true\nroute = [{{ path_prefix = "{cls.personal.path}/me", cache.per = "caller" }}]')

        cls.health = cls.origin.add()
        cls.checked = f'cache = true\npools.eu-central.check = {{ path = "{cls.health.path}", interval = "1s", fall = 2 }}'
        cls.add_tenant("outage", consumers("app", "web") + cls.checked)

        def authorize(request):
            user = request.headers["x-session"]
            request.reply("", 200 if user else 401, x_user=user, set_cookie=request.headers["x-renew"])

        ask = f'ask = {{ pool = "auth", path = "{cls.origin.add(authorize).path}", headers = ["x-user"] }}\n'
        ask += 'named_pools.auth.eu-central.backends = ["127.0.0.1:3000"]\n'
        cls.add_tenant("ask", ask + "cache = true")
        cls.add_tenant("ask-callers", ask + 'cache.per = "caller"')

    def test_responses_for_identified_callers_are_shared_only_if_public(self):
        of_backend = [("shop", header) for header in ("authorization", "cookie", "x_auth_token")]
        for tenant, header in *of_backend, ("keys", "x_api_key"), ("ask", "x_session"):
            for directives, expected in (
                ("max-age=3600", ["1", "2"]),
                ("max-age=3600, must-revalidate", ["1", "2"]),
                ("public, max-age=3600", ["1", "1"]),
                ("s-maxage=3600", ["1", "1"]),
            ):
                with self.subTest(tenant=tenant, directives=directives):
                    path = self.origin.add(cache_control=directives).path
                    self.assertEqual([self.text(path, tenant, **{header: name}) for name in ("app", "web")], expected)

    def test_concurrent_requests_with_cookies_get_their_own_responses(self):
        clients = self.start_together(self.origin.add(), [{"cookie": f"session={user}"} for user in "abc"])
        self.assertEqual(sorted(client.text() for client in clients), ["1", "2", "3"])

    def test_stale_page_of_a_visitor_is_neither_served_to_a_member_nor_renewed_by_one(self):
        resource = self.origin.add(cache_control="max-age=60, stale-if-error=3600", age=100, etag='"a"')
        self.assertEqual([self.text(resource.path), self.text(resource.path, cookie="session=a")], ["1", "2"])
        self.assertIsNone(resource.requests[1]["if-none-match"])
        resource.respond = Request.hang_up
        self.assertEqual((self.get(resource.path, cookie="session=a").status, self.text(resource.path)), (502, "1"))

    def test_each_caller_has_its_own_entry(self):
        path = self.origin.add(cache_control="private, max-age=3600").path
        callers = [
            {"tenant": "callers", "x_api_key": "app"},
            {"tenant": "callers", "x_api_key": "web"},
            {"tenant": "callers", "x_api_key": "web", "cookie": "session=1"},
            {"tenant": "ask-callers", "x_session": "a"},
            {"tenant": "ask-callers", "x_session": "b"},
        ]
        self.assertEqual("".join(self.text(path, **caller) for caller in callers * 2), "12345" * 2)

    def test_vary_applies_to_headers_that_nodes_add(self):
        for tenant, header, added in ("keys", "x_api_key", "x-graticule-consumer"), ("ask", "x_session", "x-user"):
            with self.subTest(added):
                path = self.origin.add(cache_control="public, max-age=3600", vary=added).path
                self.assertEqual([self.text(path, tenant, **{header: name}) for name in ("app", "web")], ["1", "2"])

    def test_vary_applies_to_keys_that_nodes_remove(self):
        for header, scheme in ("x-api-key", ""), ("authorization", "Bearer "):
            with self.subTest(header):
                resource = self.origin.add(cache_control="public, max-age=3600", vary=header)
                callers = [{"tenant": "keys", header: scheme + key} for key in ("app", "web")]
                self.assertEqual([client.text() for client in self.start_together(resource, callers * 2)], ["1", "2"] * 2)
                self.assertEqual([self.text(resource.path, **caller) for caller in callers], ["1", "2"])

    def test_stale_response_that_varies_by_a_key_is_for_that_key_only(self):
        resource = self.origin.add(**STALE, vary="x-api-key")
        self.text(resource.path, "keys", x_api_key="app")
        resource.respond = Request.hang_up
        self.assertEqual([self.get(resource.path, "keys", x_api_key=key).status for key in ("app", "web")], [200, 502])

    def test_hit_needs_the_authorizer_and_gets_only_its_own_cookie(self):
        path = self.origin.add(cache_control="public, max-age=3600").path
        for cookie in "session=a", "session=b":
            response = self.get(path, "ask", x_session="a", x_renew=cookie)
            self.assertEqual((response.body, response.headers.get_all("set-cookie")), (b"1", [cookie]))
        self.assertEqual(self.get(path, "ask").status, 401)

    def test_hits_count_for_rate_limits(self):
        path = self.origin.add().path
        self.assertEqual([self.text(path, "limited") for _ in range(3)], ["1"] * 3)
        self.assertEqual(self.get(path, "limited").status, 429)

    def test_default_ttl_does_not_apply_to_requests_with_cookies(self):
        path = self.origin.add(cache_control=None).path
        requests = [{"cookie": "session=1"}, {}, {}, {"cookie": "session=1"}]
        self.assertEqual("".join(self.text(path, "defaults", **headers) for headers in requests), "1223")

    def test_stale_periods_of_the_tenant_do_not_share_personal_responses(self):
        for headers in (
            {"cache_control": "max-age=0"},
            {"cache_control": None, "expires": "-1"},
            {"cache_control": "max-age=60; private"},
        ):
            with self.subTest(headers):
                path = self.origin.add(**headers).path
                self.assertEqual([self.text(path, "defaults", cookie="session=1"), self.text(path, "defaults")], ["1", "2"])

    def test_other_spellings_of_a_personal_route_are_not_shared(self):
        for rest in "/me", "/Me", "/me.json":
            self.assertNotEqual(*(self.text(self.personal.path + rest, "routes", cookie=f"session={user}") for user in "ab"))

    def test_cookie_of_a_revalidation_reaches_only_its_client(self):
        def respond(request):
            if request.number == 2:
                request.reply(status=304, etag='"a"', set_cookie="session=2")
            else:
                request.reply(cache_control="no-cache", etag='"a"')

        path = self.origin.add(respond).path
        self.assertEqual([self.get(path).headers["set-cookie"] for _ in range(3)], [None, "session=2", None])

    def test_must_revalidate_prevents_stale_responses(self):
        for failure, status in (Request.hang_up, 502), (lambda request: request.reply(status=500), 500):
            lenient = self.origin.add(**STALE)
            strict = self.origin.add(cache_control="max-age=60, must-revalidate", age=100, etag='"a"')
            self.text(lenient.path)
            self.text(strict.path, "defaults")
            lenient.respond = strict.respond = failure
            self.assertEqual([self.text(lenient.path), self.text(lenient.path)], ["1", "1"])
            self.assertEqual(self.get(strict.path, "defaults").status, status)

    def test_waiter_gets_the_stale_response_while_the_backend_hangs(self):
        resource = self.origin.add(cache_control="max-age=2, stale-if-error=3600")
        self.text(resource.path)
        time.sleep(2)
        with resource.held():
            self.start(resource.path)
            resource.until_requested(2)
            self.assertEqual(self.text(resource.path), "1")
            self.assertEqual(len(resource.requests), 2)

    def test_revoked_key_gets_401_while_all_backends_are_down(self):
        def status(path, key):
            return self.get(path, "outage", x_api_key=key).status

        stored = [self.origin.add(**STALE).path, self.origin.add(cache_control="public, max-age=3600").path]
        uncached = self.origin.add(cache_control="no-store").path
        eventually("the backend is up", lambda: all(status(path, "web") == 200 for path in stored))
        self.health.respond = Request.hang_up
        self.change_tenant("outage", consumers("app") + self.checked)
        eventually("the backend is down", lambda: status(uncached, "app") == 503)
        for path in stored:
            self.assertEqual([status(path, "app"), status(path, "web")], [200, 401])


class AtServingNode(AtEdge):
    residency = ONLY_EU
