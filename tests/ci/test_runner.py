"""Tests `.ci/runner.sh` with steps that only leave files, in a repository and a cache of their own."""

import fcntl
import os
import re
import shutil
import signal
import subprocess
import tempfile
import time
import unittest
from pathlib import Path

CI = Path(__file__).resolve().parents[2] / ".ci"
TIMEOUT_SECONDS = 120
DEFAULT_STEPS = ["first", "background", "busy", "loopback", "portless", "conditional", "load", "last"]

RUN = """#!/usr/bin/env bash
set -euo pipefail
cd "$(dirname "$0")/.."
. .ci/lib.sh
interface=@interface
first_steps() { always first . .ci/step first; }
background_builds() { build compiler .ci/compiler; }
background_steps() { always background input .ci/step background; only_with_all sweep '*.toml' .ci/step sweep; }
busy_steps() { always busy input .ci/step busy; }
loopback_steps() { always loopback input .ci/step loopback; }
portless_steps() { always portless input .ci/step portless; on_change conditional "input $interface" .ci/step conditional; }
load_steps() { always load input .ci/step load; }
last_steps() { on_change last input .ci/step last; }
. .ci/runner.sh
main "$@"
"""

# A test says what a step does in the file NAME.sh.
STEP = """#!/usr/bin/env bash
set -euo pipefail
. .ci/lib.sh
cd "$STATE"
await() { until [ -e "$1" ]; do [ "$SECONDS" -lt 100 ] || fail "no $1"; sleep 0.05; done; }
# The process that sleeps creates the file. Bash would ignore a SIGINT that a separate `touch` outlives.
hang() { exec 3>"$1.lock"; flock 3; trap "touch $1.cleaned" EXIT; sh -c ': >"$0"; exec sleep 600' "$1.hangs"; }
echo "$1" >>started
echo "output of $1"
[ ! -e "$1.sh" ] || . "./$1.sh"
touch "$1.done"
"""

COMPILER = """#!/usr/bin/env bash
set -euo pipefail
[ -z "${PREBUILT:-}" ]
cd "$STATE"
[ ! -e compiler.sh ] || . ./compiler.sh
touch compiler.done
"""


class Runner(unittest.TestCase):
    def setUp(self) -> None:
        root = Path(self.enterContext(tempfile.TemporaryDirectory()))
        self.checkout, self.state, programs = root / "checkout", root / "state", root / "programs"
        for directory in self.checkout / ".ci", self.state, programs:
            directory.mkdir(parents=True)
        for name in "lib.sh", "runner.sh", "unit-test":
            shutil.copy(CI / name, self.checkout / ".ci")
        scripts = {programs / name: "#!/bin/sh\n" for name in ("cargo", "rustc", "go", "cc", "c++", "curl", "python3")}
        scripts[self.checkout / ".ci/run"] = RUN
        scripts[self.checkout / ".ci/step"] = STEP
        scripts[self.checkout / ".ci/compiler"] = COMPILER
        scripts[self.checkout / ".ci/interface"] = '#!/bin/sh\ncat "$STATE/interface"\n'
        for path, text in scripts.items():
            path.write_text(text)
            path.chmod(0o755)
        (self.checkout / "input").write_text("1")
        (self.checkout / "scenario.toml").write_text("1")
        self.node = root / ".cache/graticule/target/debug/graticule"
        (self.state / "interface").write_text("flag a\nflag b\n")
        self.environment = {"PATH": f"{programs}:{os.environ['PATH']}", "HOME": str(root), "STATE": str(self.state)}
        git = ["git", "-c", "user.name=test", "-c", "user.email=test@example.test"]
        for arguments in ["init"], ["add", "."], ["commit", "--message", "test"]:
            subprocess.run([*git, *arguments], cwd=self.checkout, env=self.environment, check=True, capture_output=True)

    def plan(self, **steps: str) -> None:
        """Says what the steps of the next run do. The others pass."""
        for path in self.state.glob("*.*"):
            path.unlink()
        for name, script in steps.items():
            (self.state / f"{name}.sh").write_text(script)

    def start(self, *arguments: str) -> subprocess.Popen[bytes]:
        (self.state / "started").write_text("")
        with (self.state / "output").open("w") as output:
            # A shell cannot handle a signal that its parent ignores.
            command = ["env", "--default-signal", ".ci/run", *arguments]
            process = subprocess.Popen(
                command, cwd=self.checkout, env=self.environment, stdout=output, stderr=output, start_new_session=True
            )
        self.addCleanup(self.stop, process)
        return process

    def stop(self, process: subprocess.Popen[bytes]) -> None:
        if process.poll() is None:
            os.killpg(process.pid, signal.SIGTERM)
            process.wait(TIMEOUT_SECONDS)

    def finish(self, process: subprocess.Popen[bytes], status: int) -> list[str]:
        """Returns the steps that have started."""
        found = process.wait(TIMEOUT_SECONDS)
        self.output = (self.state / "output").read_text()
        self.assertEqual(found, status, self.output)
        return (self.state / "started").read_text().split()

    def run_ci(self, *arguments: str, status: int = 0) -> list[str]:
        return self.finish(self.start(*arguments), status)

    def await_file(self, name: str) -> None:
        deadline = time.monotonic() + TIMEOUT_SECONDS
        while not (self.state / name).exists():
            self.assertLess(time.monotonic(), deadline, name)
            time.sleep(0.05)

    def assert_stopped(self, step: str) -> None:
        self.assertTrue((self.state / f"{step}.cleaned").exists(), self.output)
        with (self.state / f"{step}.lock").open() as lock:
            fcntl.flock(lock, fcntl.LOCK_EX | fcntl.LOCK_NB)
        self.assertIn(f"output of {step}", self.output)

    def test_lanes_run_side_by_side_and_measurements_alone(self) -> None:
        self.plan(
            background="await load.done; sleep 0.3",
            loopback="test -e busy.done; touch loopback.runs; await portless.runs",
            portless="test -e busy.done; touch portless.runs; await loopback.done; sleep 0.3",
            load="test -e conditional.done",
            last="test -e background.done",
        )
        self.assertCountEqual(self.run_ci(), DEFAULT_STEPS)
        for step in DEFAULT_STEPS:
            self.assertEqual(self.output.count(f"output of {step}\n"), 1, self.output)
        self.assertIn("steps passed: 9, skipped: 1\n", self.output)

    def test_lanes_wait_for_the_build_and_the_summary_says_how_long(self) -> None:
        built = 'test -e compiler.done; test -n "$PREBUILT"'
        self.plan(compiler="until [ -e busy.done ]; do sleep 0.1; done; sleep 4", loopback=built, portless=built, load="sleep 1")
        self.run_ci()
        compiling, waiting, running = map(int, re.findall(r"(?:compiling|waiting|running) (\d+) s", self.output))
        self.assertTrue(compiling >= 4 and waiting >= 2 and running >= 1, self.output)

    def test_no_step_uses_the_programs_of_a_failed_build(self) -> None:
        self.plan(compiler="exit 1")
        self.assertEqual(self.run_ci("--keep-going", status=1), ["first", "busy"])

    def test_unit_tests_are_repeated_if_they_failed_or_their_program_or_data_has_changed(self) -> None:
        def has_run(name: str, status: int) -> bool:
            program = self.state / name
            program.write_text(f"#!/bin/sh\necho has run\nexit {status}\n")
            program.chmod(0o755)
            subprocess.run(["git", "add", "."], cwd=self.checkout, env=self.environment, check=True)
            result = subprocess.run([self.checkout / ".ci/unit-test", program], env=self.environment, capture_output=True, check=False)
            self.assertEqual(result.returncode, status, result.stderr)
            return b"has run" in result.stdout

        self.assertEqual([has_run("graticule_geo-1", status) for status in (0, 0, 1, 1, 0)], [True, False, True, True, True])
        (self.checkout / "other.rs").write_text("")
        self.assertFalse(has_run("graticule_geo-1", 0))
        (self.checkout / "scenario.toml").write_text("2")
        self.assertTrue(has_run("graticule_geo-1", 0))
        self.environment["QUOTA_SEEDS"] = "500"
        self.assertTrue(has_run("graticule_geo-1", 0))
        self.assertEqual([has_run("system-1", 0) for _ in range(2)], [True, True])

    def test_output_of_a_failure_comes_last(self) -> None:
        self.plan(portless="exit 1")
        self.run_ci("--keep-going", status=1)
        self.assertEqual(re.findall(r"output of (\w+)", self.output)[-1], "portless")

    def test_any_failure_fails_the_run(self) -> None:
        for step in DEFAULT_STEPS:
            with self.subTest(step):
                self.plan(**{step: "exit 3"})
                (self.checkout / "input").write_text(step)
                started = self.run_ci(status=1)
                self.assertEqual("last" in started, step == "last")
                self.assertIn(f"output of {step}", self.output)
                self.assertRegex(self.output, rf"ci: FAILED after .*, failed: {step}\n")

    def test_failure_stops_the_other_jobs(self) -> None:
        self.plan(background="hang $1", portless="hang $1", loopback="await background.hangs; await portless.hangs; exit 1")
        self.assertNotIn("load", self.run_ci(status=1))
        self.assert_stopped("background")
        self.assert_stopped("portless")

    def test_keep_going_runs_all_steps_and_lists_the_failed_ones(self) -> None:
        for failing in ["background"], ["portless"], ["conditional"], DEFAULT_STEPS:
            with self.subTest(failing):
                self.plan(**dict.fromkeys(failing, "exit 1"))
                (self.checkout / "input").write_text(str(failing))
                self.assertCountEqual(self.run_ci("--keep-going", status=1), DEFAULT_STEPS)
                self.assertCountEqual(re.findall(r", failed: (.*)", self.output)[0].split(), failing)

    def test_job_that_is_killed_fails_the_run(self) -> None:
        for options in [], ["--keep-going"]:
            self.plan(portless="kill -KILL 0")
            self.assertNotIn("conditional", self.run_ci(*options, status=1))
            self.assertIn("failed: lane", self.output)

    def test_interruption_stops_all_steps_and_all_resumes(self) -> None:
        for number in signal.SIGINT, signal.SIGTERM, signal.SIGHUP:
            with self.subTest(number):
                hanging = ["background", "loopback", "portless"]
                self.plan(**dict.fromkeys(hanging, "hang $1"))
                process = self.start("--all", "--keep-going")
                for step in hanging:
                    self.await_file(f"{step}.hangs")
                os.killpg(process.pid, number)
                self.assertNotIn("load", self.finish(process, 130))
                self.assert_stopped("background")
                self.assert_stopped("portless")
                self.plan()
                self.assertCountEqual(self.run_ci("--all"), [*hanging, "sweep", "conditional", "load", "last"])

    def test_all_repeats_only_failed_steps_and_those_whose_inputs_or_node_have_changed(self) -> None:
        everything = [*DEFAULT_STEPS, "sweep"]
        self.plan(portless="exit 1")
        self.assertCountEqual(self.run_ci("--all", "--keep-going", status=1), everything)
        self.assertEqual(self.run_ci("--all", "--keep-going", status=1), ["portless"])
        (self.checkout / "other").write_text("")
        self.assertCountEqual(self.run_ci("--all", "--keep-going", status=1), ["first", "portless"])
        (self.checkout / "another.toml").write_text("")
        self.assertCountEqual(self.run_ci("--all", "--keep-going", status=1), ["first", "sweep", "portless"])
        self.node.parent.mkdir(parents=True)
        self.node.write_text("another build")
        self.assertCountEqual(self.run_ci("--all", "--keep-going", status=1), everything)
        self.plan()
        self.assertEqual(self.run_ci("--all"), ["portless"])
        self.assertCountEqual(self.run_ci("--all"), everything)

    def test_only_lines_that_change_or_disappear_trigger_a_step(self) -> None:
        self.assertEqual(self.run_ci("conditional", "last"), ["conditional", "last"])
        for listing, expected in [
            ("flag a\nflag b\n", []),
            ("flag b\nflag new\nflag a\n", []),
            ("flag a\nflag b <FILE>\n", ["conditional"]),
            ("flag a\n", ["conditional"]),
            ("flag a\n", []),
        ]:
            (self.state / "interface").write_text(listing)
            self.assertEqual(self.run_ci("conditional", "last"), expected, listing)
        (self.checkout / "input").write_text("2")
        self.assertEqual(self.run_ci("conditional", "last"), ["conditional", "last"])

    def test_interface_that_cannot_be_listed_fails_the_step(self) -> None:
        self.run_ci("conditional")
        (self.state / "interface").unlink()
        self.assertEqual(self.run_ci("conditional", "last", status=1), [])
        self.assertIn("last", self.run_ci("--keep-going", status=1))
        self.assertIn("failed: conditional\n", self.output)

    def test_step_that_failed_or_could_not_run_is_repeated(self) -> None:
        for script, status in ("exit 1", 1), ("skip here", 0), ("", 0):
            self.plan(conditional=script)
            self.assertEqual(self.run_ci("--keep-going", "conditional", status=status), ["conditional"])
        self.assertEqual(self.run_ci("conditional"), [])
        self.assertEqual(self.run_ci("--all", "conditional"), ["conditional"])

    def test_named_steps_run_in_order(self) -> None:
        self.assertEqual(self.run_ci("load", "sweep", "portless"), ["sweep", "portless", "load"])
        self.plan(sweep="exit 1")
        self.assertEqual(self.run_ci("load", "sweep", status=1), ["sweep"])
        self.assertEqual(self.run_ci("--keep-going", "load", "sweep", status=1), ["sweep", "load"])
        self.assertEqual(self.run_ci("unknown", status=2), [])

    def test_list_runs_nothing(self) -> None:
        self.assertEqual(self.run_ci("--list"), [])
        self.assertCountEqual([line.split()[0] for line in self.output.splitlines()], [*DEFAULT_STEPS, "compiler", "sweep"])

    def test_missing_input_fails_before_any_step(self) -> None:
        (self.checkout / "input").unlink()
        for arguments in [], ["--list"], ["--keep-going"], ["first"]:
            self.assertEqual(self.run_ci(*arguments, status=2), [])
            self.assertIn("input does not exist; update the inputs of conditional", self.output)

    def test_installations_take_turns_and_a_server_does_not_keep_the_lock(self) -> None:
        script = """
            serve() { quietly sh -c 'sleep 600 >/dev/null 2>&1 & echo $! >>servers'; }
            install() { mkdir installing; serve; sleep 0.3; rmdir installing; }
            one_at_a_time install
            await "$1.peer"
        """
        self.plan(
            loopback=script.replace("await", "touch portless.peer; await"),
            portless=script.replace("await", "touch loopback.peer; await"),
        )
        try:
            self.run_ci()
        finally:
            for server in (self.state / "servers").read_text().split():
                os.kill(int(server), signal.SIGKILL)
