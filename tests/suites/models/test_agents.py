"""Codex and Claude Code, set up as the guide says, complete tasks with targets of each format."""

import hashlib
import json
import os
import re
import shutil
import tempfile
from pathlib import Path

from case import CONSUMER_KEY, ModelCase
from coders import SUBTASK, SUBTASK_RESULT, ChatCoder, MessagesCoder, ResponsesCoder
from harness import run
from provider import event, response, stream
from speakers import THOUGHT
from terminal import run_until

GUIDE = Path(__file__).parents[3] / "docs/guides/models.md"
PACKAGES = Path(os.environ["NODE_MODULES"])
CODEX = shutil.which("node"), PACKAGES / "@openai/codex/bin/codex.js"
TASK = "Read note.txt, and write greeting.txt."
TASK_TIMEOUT_S = 180
NOTE = "written-on-the-note"
GREETING = 'Grüße "🌍" \\n\n'
PATCH = f"*** Begin Patch\n*** Add File: greeting.txt\n+{GREETING}*** End Patch\n"
READ = "exec_command", {"cmd": "cat note.txt", "login": False}
WRITE = "exec_command", {"cmd": f"printf %s '{GREETING}' >greeting.txt", "login": False}
SCRIPT = f"await tools.apply_patch({json.dumps(PATCH)});\ntext(await tools.exec_command({json.dumps(READ[1])}));"
# Codex chooses its tools by the name of the model.
ALIASES = UNKNOWN, WITH_PATCHES, WITH_SCRIPTS = "coder", "gpt-5.5", "gpt-6.3-astra"


class AgentCase(ModelCase):
    """Each alias has the `targets` in their order. There is one tenant, whose host is the address of the edge."""

    @classmethod
    def prepare(cls):
        cls.tenants = {}
        coders = {"chat": ChatCoder, "responses": ResponsesCoder, "messages": MessagesCoder}
        cls.coders = [coders[name](name) for name in cls.targets]
        for coder in cls.coders:
            api = "anthropic" if coder.name == "messages" else "openai"
            cls.add_provider(coder.name, coder.url, api=api, formats=[coder.name])
        text = f'version = 1\nid = "acme"\nmatch = [{{ host = "{cls.edge.address}" }}]\nresidency.allow = ["set:EU"]\n'
        text += f'access = "consumers"\nconsumers.app.keys = ["{hashlib.sha256(CONSUMER_KEY.encode()).hexdigest()}"]\n'
        for index, alias in enumerate(ALIASES):
            text += f'models."{alias}".targets = {json.dumps([f"{name}/m{index}" for name in cls.targets])}\n'
        cls.write("documents/tenants/acme.toml", f'{text}[[route]]\npath_prefix = "/v1"\nmodel_api = true\n')

    def setUp(self):
        self.home, self.project, self.scratch = (Path(tempfile.mkdtemp(dir=self.directory)) for _ in range(3))
        (self.project / "note.txt").write_text(NOTE)

    def example(self, beginning):
        [block] = re.findall(rf"```\w+\n({re.escape(beginning)}.*?)```", GUIDE.read_text(), re.DOTALL)
        return block.replace("https://ai.acme.example", f"http://{self.edge.address}")

    def codex(self, alias, *plan):
        (self.home / ".codex").mkdir()
        (self.home / ".codex/config.toml").write_text(self.example("# ~/.codex/config.toml"))
        options = "--model", alias, "--sandbox", "workspace-write", "--skip-git-repo-check"
        return self.complete(plan, *CODEX, "exec", *options, TASK)

    def codex_in_a_terminal(self, *plan):
        # Its first start asks whether the folder is trusted.
        trust = f'[projects."{self.project}"]\ntrust_level = "trusted"\n'
        (self.home / ".codex").mkdir()
        (self.home / ".codex/config.toml").write_text(self.example("# ~/.codex/config.toml") + trust)
        self.complete(plan, *CODEX, TASK, in_terminal=True)

    def claude_code(self):
        plan = [
            ("Read", {"file_path": str(self.project / "note.txt")}),
            ("Write", {"file_path": str(self.project / "greeting.txt"), "content": GREETING}),
        ]
        shell = "sh", "-c", self.example("export ANTHROPIC_BASE_URL") + 'exec "$@"', "sh"
        program = shutil.which("node"), PACKAGES / "@anthropic-ai/claude-code/cli-wrapper.cjs"
        # Its first start asks for a theme, and whether the folder is trusted.
        answers = {"hasCompletedOnboarding": True, "projects": {str(self.project): {"hasTrustDialogAccepted": True}}}
        (self.home / ".claude.json").write_text(json.dumps(answers))
        self.complete(plan, *shell, *program, TASK, in_terminal=True)

    def complete(self, plan, *command, in_terminal=False):
        """Returns the agent's last message. Each target but the last serves one turn, and then fails."""
        for turns, coder in enumerate(self.coders, 1):
            coder.assign(plan, turns if turns < len(self.coders) else None)
        environment = f"HOME={self.home}", f"TMPDIR={self.scratch}", "PATH=/usr/bin:/bin", f"GATEWAY_KEY={CONSUMER_KEY}"
        start = "env", "-i", "--chdir", self.project, *environment
        if in_terminal:
            answer = run_until(f"Results:.*{NOTE}", [*start, "TERM=xterm", *command], TASK_TIMEOUT_S)
        else:
            answer = run(*start, *command, timeout_s=TASK_TIMEOUT_S)
        self.assertIn(NOTE, answer)
        # Codex offers its search in every request, and the tenant is restricted.
        self.assertFalse(any(b"external_web_access" in request.body for coder in self.coders for request in coder.requests))
        self.assertEqual((self.project / "greeting.txt").read_text(), GREETING)
        for coder in self.coders:
            self.assertIsNotNone(coder.heard, coder.refusals)
            # Only an error can tell the gateway a model's largest output, and one must be enough.
            self.assertIn([text.partition(":")[0] for text in coder.refusals], ([], ["max_tokens is too large"]), coder.refusals)
        return answer


class Tasks:
    def test_claude_code_reads_and_writes(self):
        self.claude_code()
        self.assertEqual(self.coders[0].heard.thoughts, [THOUGHT] * 2)

    def test_codex_runs_commands_and_a_tool_in_a_namespace(self):
        self.assertIn('"goal":null', self.codex(UNKNOWN, READ, WRITE, ("get_goal", {})))

    def test_codex_applies_a_patch(self):
        self.codex(WITH_PATCHES, READ, ("apply_patch", PATCH))
        self.assertEqual(self.coders[0].heard.thoughts, [THOUGHT] * 2)

    def test_codex_calls_tools_from_a_script(self):
        self.codex(WITH_SCRIPTS, ("exec", SCRIPT))


class TranslatedTasks(Tasks):
    """In these, Codex sends items that have no equivalent in other formats."""

    def test_codex_loads_a_tool_by_searching(self):
        search = "tool_search", {"query": "get_goal"}
        self.assertIn('"goal":null', self.codex(WITH_PATCHES, READ, ("apply_patch", PATCH), search, ("get_goal", {})))

    def test_codex_sends_two_results_for_one_call(self):
        self.codex(WITH_SCRIPTS, ("exec", 'notify("half" + "way");'), ("exec", SCRIPT))
        self.assertIn(b"halfway", self.coders[0].requests[-1].body)

    def test_codex_delegates_to_a_subagent(self):
        spawn = "spawn_agent", {"task_name": "count", "message": SUBTASK, "fork_turns": "none"}
        self.codex(WITH_SCRIPTS, spawn, ("wait_agent", {}), ("exec", SCRIPT))
        self.assertIn(SUBTASK_RESULT.encode(), self.coders[0].requests[-1].body)


class ChatTarget(TranslatedTasks, AgentCase):
    targets = ("chat",)


class ResponsesTarget(Tasks, AgentCase):
    targets = ("responses",)

    def test_codex_shows_why_a_stream_has_failed(self):
        [coder] = self.coders
        opening = event("response.created", response=response("in_progress", None))
        item = event("response.output_item.added", item={"type": "function_call", "call_id": "c", "name": "f", "arguments": ""})
        failed = response("failed", None) | {"error": {"code": "bio_policy", "message": "Ask a biologist."}}
        coder.script = [stream(opening, item, event("response.failed", response=failed))]
        # If Codex misses the error, it repeats the request, which then succeeds.
        with self.assertRaisesRegex(AssertionError, "Ask a biologist"):
            self.codex(WITH_PATCHES, READ, ("apply_patch", PATCH))
        # The gateway recognises Codex by this field.
        self.assertIn("client_metadata", coder.requests[-1].json)


class MessagesTarget(TranslatedTasks, AgentCase):
    targets = ("messages",)


class Failover(AgentCase):
    targets = ("messages", "chat", "responses")

    def test_claude_code_changes_format_in_each_turn(self):
        self.claude_code()
        # Only auto mode, the default in a terminal, sends it.
        self.assertTrue(any("safeguards" in request.json for request in self.coders[0].requests))

    def test_codex_in_a_terminal_changes_format_in_each_turn(self):
        self.codex_in_a_terminal(WRITE, READ)

    def test_codex_changes_format_in_each_turn(self):
        self.codex(WITH_PATCHES, ("apply_patch", PATCH), READ)
