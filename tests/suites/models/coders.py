"""A scripted model behind each of the three formats that calls an agent's tools, and refuses what providers refuse."""

import json
from urllib.parse import urlsplit

import strict
from provider import failure, whole
from speakers import ChatSpeaker, MessagesSpeaker, ResponsesSpeaker

SUBTASK = "Count the sheep."
SUBTASK_RESULT = "There are seven sheep."


class Coder:
    """Makes one call of `plan` in each turn, and then repeats the results.

    A call is the end of a tool's name, and its arguments or free text. After `turns` turns, the provider is overloaded.
    A subagent that is given SUBTASK answers at once, and so does a request without tools, such as that for a title.
    """

    def assign(self, plan, turns=None):
        self.plan, self.turns = plan, turns
        self.refusals = []
        self.heard = None

    def reply_to(self, request):
        if self.script:
            return self.script.pop(0)
        if not urlsplit(request.path).path.endswith(self.path):
            return failure(404, "Not Found")
        try:
            self.check(request.json)
            return self.take_turn(request.json)
        except strict.RefusedError as refusal:
            print(f"{self.name} refuses: {refusal}")
            self.refusals.append(str(refusal))
            return whole(refusal.body, 400)

    def take_turn(self, body):
        heard = self.read(body)
        if not heard.results and SUBTASK in json.dumps(body):
            return self.reply(body, SUBTASK_RESULT, {})
        if not any(self.tools(body)):
            return self.reply(body, '{"title": "Greeting"}', {})
        self.heard = heard
        strict.require(None not in self.heard.thoughts, "The reasoning is from another provider.")
        turn = len(self.heard.results)
        if self.turns is not None and turn >= self.turns:
            return failure(503, "Overloaded")
        if turn == len(self.plan):
            return self.reply(body, f"Results: {list(self.heard.results.values())}", {})
        name, arguments = self.plan[turn]
        self.offer = next((tool for tool in self.tools(body) if tool.get("name", "").endswith(name)), None)
        strict.require(self.offer, f"The request does not offer the tool {name}.")
        self.tool = self.offer["name"]
        schema = self.offer.get("parameters") or self.offer.get("input_schema")
        if schema and isinstance(arguments, str):
            [parameter] = schema["required"]
            arguments = {parameter: arguments}
        return self.reply(body, "", {f"call_{turn}": json.dumps(arguments) if schema else arguments})


class ChatCoder(Coder, ChatSpeaker):
    def check(self, body):
        # Unlike OpenAI, this server writes `reasoning_content`, so it also accepts it.
        strict.check_chat(body | {"messages": [turn | {"reasoning_content": None} for turn in body["messages"]]})

    def tools(self, body):
        return [tool["function"] for tool in body.get("tools", [])]


class MessagesCoder(Coder, MessagesSpeaker):
    def check(self, body):
        # Anthropic takes this member, which its SDK lacks.
        strict.check_messages({key: value for key, value in body.items() if key != "safeguards"})

    def tools(self, body):
        return body.get("tools", [])


class ResponsesCoder(Coder, ResponsesSpeaker):
    check = staticmethod(strict.check_responses)

    def tools(self, body):
        for holder in [body, *body["input"]]:
            for tool in holder.get("tools", []):
                if tool["type"] == "namespace":
                    yield from (member | {"namespace": tool["name"]} for member in tool["tools"])
                else:
                    yield tool

    def call(self, call_id, arguments):
        item = {"call_id": call_id} | {key: self.offer[key] for key in self.offer.keys() & {"name", "namespace"}}
        if self.offer["type"] == "custom":
            return item | {"type": "custom_tool_call", "input": arguments}
        return item | {"type": "function_call", "arguments": arguments}
