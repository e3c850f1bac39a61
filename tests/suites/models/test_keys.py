"""What an operator learns of bad key files before any request fails."""

from case import HELLO, ScriptedCase, tenant
from harness import eventually


class Keys(ScriptedCase):
    @classmethod
    def prepare(cls) -> None:
        super().prepare()
        for name in "absent", "unused", "garbled":
            cls.add_provider(name, cls.first.url)
            (cls.directory / f"secrets/providers/{name}").unlink()

    def problems(self, provider: str) -> list[dict]:
        problems = self.edge.get_json("/v1/problems")
        return [problem for problem in problems if problem["kind"] == "provider-failing" and provider in problem["subject"]]

    @tenant(chat="absent first")
    def test_missing_key_is_a_notice_where_it_is_needed(self) -> None:
        [problem] = eventually("it is reported", lambda: self.problems("absent"))
        self.assertEqual((problem["severity"], problem["tenants"], problem["region"]), ("notice", [self.tenant], "eu-central"))
        self.assertIn("the key for the provider absent is missing in eu-central", self.edge.admin("status"))
        self.assertEqual(self.problems("unused"), [])
        self.write(f"secrets/tenants/{self.tenant}/absent", "sk-own")
        eventually("the tenant's own key ends it", lambda: not self.problems("absent"))

    @tenant(chat="garbled first")
    def test_malformed_keys_of_platform_and_tenant_are_both_reported(self) -> None:
        files = {"providers/garbled": [], f"tenants/{self.tenant}/garbled": [self.tenant]}
        for file in files:
            self.write(f"secrets/{file}", "hunter2\nsecond line")
        for file, tenants in files.items():
            cause = f"{file}: expected one line of ASCII text (at"
            found = eventually(file, lambda cause=cause: [each for each in self.problems("garbled") if cause in each["cause"]])
            self.assertEqual((found[0]["severity"], found[0].get("tenants", [])), ("warning", tenants))
        self.assertNotRegex(self.edge.get("/v1/problems"), "hunter2|files-refused")
        self.write("secrets/providers/garbled", '"hunter2"\n')
        eventually("quotes are named", lambda: any("the key is in quotes" in each["cause"] for each in self.problems("garbled")))
        for file in files:
            self.write(f"secrets/{file}", "sk-good")
        eventually("the repair ends it", lambda: not self.problems("garbled"))

    @tenant(chat="first")
    def test_withheld_key_is_not_replaced_by_that_of_the_platform(self) -> None:
        def status() -> int:
            return self.post("/v1/chat/completions", {"model": "chat", "messages": HELLO})[0]

        self.write(f"secrets/tenants/{self.tenant}/first", "sk-own")
        document = f"documents/tenants/{self.tenant}.toml"
        self.write(document, "# life: 2\n" + (self.directory / document).read_text().replace("version = 1", "version = 2"))
        eventually("the provider is skipped", lambda: status() >= 500)
        self.write(f"secrets/tenants/{self.tenant}/life", "2")
        eventually("the key is confirmed", lambda: status() == 200)
