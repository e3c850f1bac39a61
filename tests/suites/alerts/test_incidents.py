"""Each incident of the demo fires an alert, which resolves after its repair."""

import subprocess
import time
from pathlib import Path

from monitored import SHIPPED, MonitoredDemo

# The kind of each incident's problem, and what its alert has to name.
INCIDENTS = {
    "dead-backends": ("backends-down", "ap-southeast"),
    "locked-out-tenant": ("tenant-locked-out", "zurich"),
    "throttled-tenant": ("tenant-throttled", "hobby"),
    "slow-region": ("region-slow", "us-east"),
    "lossy-link": ("link-lossy", "ap-southeast"),
    "expiring-certificate": ("certificate-expires", "eu-central-1"),
}


class Incidents(MonitoredDemo):
    def test_each_incident_fires_and_resolves(self) -> None:
        self.start("--incident", "all", "--nodes-per-region", "1")
        self.assertEqual(self.demo["incidents"].keys(), INCIDENTS.keys())
        fired: dict[str, float] = {}

        def all_have_fired() -> bool:
            for name in self.alerting() - fired.keys():
                fired[name] = time.time() - self.started
            return len(fired) == len(INCIDENTS)

        self.until("all incidents alert", all_have_fired, 420)
        self.assert_alerts_are_useful()

        # Two rounds show that a repair ends only its own incident.
        names = list(INCIDENTS)
        resolved = self.repair(names[::2])
        self.assertEqual(self.alerting(), set(names[1::2]))
        resolved |= self.repair(names[1::2])
        self.until("no alert is left", lambda: not self.alerts(), 180)
        self.assert_rules_are_healthy()
        for name in names:
            print(f"{name}: fired after {fired[name]:.0f} s, resolved {resolved[name]:.0f} s after the repair")

    def alerting(self) -> set[str]:
        problems = [alert for alert in self.alerts() if alert["labels"]["alertname"] == "GraticuleProblem"]
        return {
            name
            for name, (kind, subject) in INCIDENTS.items()
            if any(alert["labels"]["kind"] == kind and subject in alert["annotations"]["summary"] for alert in problems)
        }

    def repair(self, names: list[str]) -> dict[str, float]:
        """Ends incidents, and returns after how many seconds the alert of each has resolved."""
        for name in names:
            Path(self.demo["incidents"][name]).unlink()
        repaired = time.time()
        resolved: dict[str, float] = {}

        def all_have_resolved() -> bool:
            for name in set(names) - self.alerting() - resolved.keys():
                resolved[name] = time.time() - repaired
            return len(resolved) == len(names)

        self.until(f"{names} resolve", all_have_resolved, 240)
        return resolved

    def assert_alerts_are_useful(self) -> None:
        for alert in self.alerts():
            labels, annotations = alert["labels"], alert["annotations"]
            print(labels["severity"], labels["alertname"], annotations["summary"], annotations.get("nodes", ""))
            page, anchor = annotations["runbook_url"].removeprefix("file:///usr/share/doc/graticule/docs/").split("#")
            self.assertIn(f"# {anchor.replace('-', ' ')}\n", (SHIPPED.parent / page).read_text().lower())
            self.assertNotIn("error expanding template", str(annotations))
            routing = ["amtool", "config", "routes", "test", f"--config.file={SHIPPED}/alertmanager.yaml"]
            routing += [f'{name}="{value}"' for name, value in labels.items()]
            receiver = subprocess.run(routing, capture_output=True, text=True, check=True).stdout
            self.assertEqual(receiver.strip(), "pager" if labels["severity"] == "critical" else "team")
        repeated = 'count by (kind, tenant) (ALERTS{alertname="GraticuleProblem",alertstate="firing"}) > 1'
        kinds = {kind for kind, _ in INCIDENTS.values()}
        self.assertEqual([labels for labels in self.query(repeated) if labels["kind"] in kinds], [])
