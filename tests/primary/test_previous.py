"""Primaries are refused while a node of 0.4.0 would ignore them, and work once it is upgraded."""

import shutil
import unittest

from harness import eventually
from test_moves import EU, SHOP, US, Placing

PREVIOUS = "graticule-previous"


@unittest.skipUnless(shutil.which(PREVIOUS), ".ci/upgrade builds the previous release and runs these tests")
class FollowerIsOld(Placing):
    old_name = f"{US}-1"
    refusal = f"`{old_name}` runs an earlier release that cannot read `primary`"

    @classmethod
    def prepare(cls) -> None:
        cls.old = cls.fleet[cls.old_name]
        cls.old.command = PREVIOUS, *cls.old.command[1:]
        lines = SHOP.format(version=1, region=EU).splitlines(keepends=True)
        cls.fleet.write("tenants/shop.toml", "".join(line for line in lines if not line.startswith(("primary", "named_pools"))))

    def test_primary_is_refused_until_the_upgrade(self) -> None:
        self.fleet.write("tenants/shop.toml", SHOP.format(version=2, region=EU))
        apply = "apply", self.fleet.documents, "--key", self.fleet.root_key
        with self.assertRaisesRegex(AssertionError, self.refusal):
            self.west.admin(*apply)
        self.assert_refused(self.refusal, "set", "shop", "--adopt", f'primary.region="{EU}"')
        move = "move", "shop", US
        for command in ("hold", "shop"), move, (*move, "--force"), (*move, "--allow", "country:US"), ("failover", EU):
            self.assert_refused(f"`{self.old_name}` runs an earlier release", *command)
        self.assertEqual(self.west.get_json("/v1/tenants/shop")["version"], 1)
        self.assertEqual(self.write(self.us), (US, -1))

        self.old.stop()
        self.old.command = "graticule", *self.old.command[1:]
        self.old.start()
        self.fleet.until_connected()
        eventually("the primary is accepted", lambda: self.west.admin(*apply))
        self.until_written_to(EU, 0)
        self.west.admin("tenant", *move, "--require-all")
        self.until_written_to(US, 1)


class LeaderIsOld(FollowerIsOld):
    all_vote = False
    old_name = f"{EU}-1"
    # The leader checks documents, in the words of its own release.
    refusal = "`primary`"
