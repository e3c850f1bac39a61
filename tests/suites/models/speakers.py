"""One scripted model behind each of the three formats. It reads a request only in its own format.

With tools, it thinks and asks for the weather in two cities at once. Otherwise it repeats their results, or says what it sees.
"""

import json
from dataclasses import dataclass, field

from provider import DONE, USAGE, Provider, chunk, completion, event, failure, message, message_events, response, stream, whole

THOUGHT = "Two cities.\n"
SIGNATURE = "c2lnbmF0dXJl"
CALLS = {"call_rome": '{"city": "Rome"}', "call_bonn": '{"city": "Bonn"}'}


@dataclass
class Heard:
    results: dict = field(default_factory=dict)
    calls: dict = field(default_factory=dict)
    images: list = field(default_factory=list)
    thoughts: list = field(default_factory=list)
    schema: dict | None = None


class Speaker(Provider):
    """`heard` has what it has understood of the last request."""

    tool = "weather"

    def reply_to(self, request):
        if self.script:
            return self.script.pop(0)
        if not request.path.endswith(self.path):
            return failure(404, "Not Found")
        body = request.json
        self.heard = heard = self.read(body)
        if heard.results.keys() != heard.calls.keys():
            return failure(400, "Each call needs one result.")
        if body.get("tools") and not heard.results:
            return self.reply(body, "", CALLS)
        said = " ".join([f"{heard.calls[call]['city']}: {result}." for call, result in heard.results.items()] + heard.images)
        return self.reply(body, json.dumps({"text": said}) if heard.schema else said or 'Grüße "🌍"\n', {})


def halves(text):
    return text[: len(text) // 2], text[len(text) // 2 :]


def parts_of(content):
    return [{"type": "text", "text": content}] if isinstance(content, str) else content or []


class ChatSpeaker(Speaker):
    path = "/chat/completions"

    def read(self, body):
        heard = Heard(schema=body.get("response_format", {}).get("json_schema", {}).get("schema"))
        for turn in body["messages"]:
            heard.calls |= {call["id"]: json.loads(call["function"]["arguments"]) for call in turn.get("tool_calls", [])}
            heard.images += [part["image_url"]["url"] for part in parts_of(turn.get("content")) if part["type"] == "image_url"]
            heard.thoughts += [turn["reasoning_content"]] if "reasoning_content" in turn else []
            if turn["role"] == "tool":
                heard.results[turn["tool_call_id"]] = turn["content"]
        return heard

    def reply(self, body, text, calls):
        def call(call_id, arguments):
            return {"id": call_id, "type": "function", "function": {"name": self.tool, "arguments": arguments}}

        reason = "tool_calls" if calls else "stop"
        reply = {"role": "assistant"} | ({"reasoning_content": THOUGHT} if calls else {})
        if not body.get("stream"):
            reply |= {"tool_calls": [call(*each) for each in calls.items()]} if calls else {"content": text}
            return whole(completion("", choices=[{"index": 0, "message": reply, "finish_reason": reason}]))
        deltas = [reply, *({"content": half} for half in halves(text))]
        # The arguments of both calls arrive in turns.
        deltas += [{"tool_calls": [call(name, halves(calls[name])[0]) | {"index": index}]} for index, name in enumerate(calls)]
        deltas += [
            {"tool_calls": [{"index": index, "function": {"arguments": halves(calls[name])[1]}}]}
            for index, name in enumerate(calls)
        ]
        return stream(*map(chunk, deltas), chunk({}, reason), chunk(usage=USAGE), DONE)


class ResponsesSpeaker(Speaker):
    path = "/responses"

    def read(self, body):
        heard = Heard(schema=body.get("text", {}).get("format", {}).get("schema"))
        for item in body["input"]:
            heard.images += [part["image_url"] for part in parts_of(item.get("content")) if part["type"] == "input_image"]
            if item.get("type") == "function_call":
                heard.calls[item["call_id"]] = json.loads(item["arguments"])
            elif item.get("type") in ("function_call_output", "custom_tool_call_output"):
                heard.results[item["call_id"]] = item["output"]
            elif item.get("type") == "reasoning":
                heard.thoughts.append(item["summary"][0]["text"] if item["encrypted_content"] == SIGNATURE else None)
        return heard

    def call(self, call_id, arguments):
        return {"type": "function_call", "call_id": call_id, "name": self.tool, "arguments": arguments}

    def reply(self, body, text, calls):
        items = [{"type": "message", "role": "assistant", "content": [{"type": "output_text", "text": text, "annotations": []}]}]
        if calls:
            items = [
                {"type": "reasoning", "summary": [{"type": "summary_text", "text": THOUGHT}], "encrypted_content": SIGNATURE}
            ]
            items += [self.call(*each) for each in calls.items()]
        items = [item | {"id": f"item_{len(self.requests)}_{index}"} for index, item in enumerate(items)]
        last = response("completed", {"input_tokens": 30, "output_tokens": 7, "total_tokens": 37}) | {"output": items}
        if not body.get("stream"):
            return whole(last)
        events = [("created", {"response": response("in_progress", None)})]
        for index, item in enumerate(items):
            at = {"output_index": index, "item_id": item["id"], "content_index": 0, "summary_index": 0}
            empty, kind, streamed = {
                "message": ({"content": []}, "output_text", text),
                "reasoning": ({"summary": []}, "reasoning_summary_text", THOUGHT),
                "function_call": ({"arguments": ""}, "function_call_arguments", item.get("arguments")),
                "custom_tool_call": ({"input": ""}, "custom_tool_call_input", item.get("input")),
            }[item["type"]]
            events.append(("output_item.added", at | {"item": item | empty}))
            events += [("content_part.added", at | {"part": part | {"text": ""}}) for part in item.get("content", [])]
            events += [(f"{kind}.delta", at | {"delta": half}) for half in halves(streamed)]
            events.append(("output_item.done", at | {"item": item}))
        events.append(("completed", {"response": last}))
        return stream(*(event(f"response.{kind}", sequence_number=at, **members) for at, (kind, members) in enumerate(events)))


class MessagesSpeaker(Speaker):
    path = "/messages"

    def read(self, body):
        heard = Heard(schema=body.get("output_config", {}).get("format", {}).get("schema"))
        for block in (block for turn in body["messages"] for block in parts_of(turn["content"])):
            if block["type"] == "tool_use":
                heard.calls[block["id"]] = block["input"]
            elif block["type"] == "tool_result":
                heard.results[block["tool_use_id"]] = "".join(part.get("text", "") for part in parts_of(block["content"]))
            elif block["type"] == "image":
                heard.images.append("data:{media_type};base64,{data}".format(**block["source"]))
            elif block["type"] == "thinking":
                heard.thoughts.append(block["thinking"] if block["signature"] == SIGNATURE else None)
        return heard

    def reply(self, body, text, calls):
        blocks = [{"type": "text", "text": text}]
        if calls:
            blocks = [{"type": "thinking", "thinking": THOUGHT, "signature": SIGNATURE}]
            blocks += [{"type": "tool_use", "id": name, "name": self.tool, "input": json.loads(calls[name])} for name in calls]
        reason = "tool_use" if calls else "end_turn"
        if not body.get("stream"):
            return whole(message(content=blocks, stop_reason=reason))
        return stream(*message_events(*map(self.streamed, blocks), stop_reason=reason))

    def streamed(self, block):
        if block["type"] == "tool_use":
            return block | {"input": {}}, [
                {"type": "input_json_delta", "partial_json": half} for half in halves(json.dumps(block["input"]))
            ]
        key = block["type"]
        deltas = [{"type": f"{key}_delta", key: half} for half in halves(block[key])]
        if key == "thinking":
            return block | {key: "", "signature": ""}, [*deltas, {"type": "signature_delta", "signature": SIGNATURE}]
        return block | {key: ""}, deltas
