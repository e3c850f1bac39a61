"""A conversation through each of the three client formats, written as an application would with the SDKs."""

import json
from dataclasses import dataclass


@dataclass
class Turn:
    """What the SDK has made of an answer. `calls` has the id, name and arguments of each."""

    text: str
    calls: list
    reasoning: str
    is_complete: bool
    tokens: tuple


class Conversation:
    def __init__(self, case, model, is_streamed, tools=None, limit=60):
        """`tools` has a schema for each name."""
        self.case = case
        self.is_streamed = is_streamed
        self.history = []
        self.options = {"model": model, self.limit_key: limit}
        if tools:
            self.options["tools"] = [self.tool(name, schema) for name, schema in tools.items()]

    def say(self, content):
        self.history.append({"role": "user", "content": content})
        return self


class Chat(Conversation):
    limit_key = "max_completion_tokens"

    def tool(self, name, schema):
        return {"type": "function", "function": {"name": name, "description": name, "parameters": schema}}

    def show(self, data):
        return self.say([{"type": "image_url", "image_url": {"url": f"data:image/png;base64,{data}"}}])

    def recall(self, call_id, name, arguments):
        call = {"id": call_id, "type": "function", "function": {"name": name, "arguments": json.dumps(arguments)}}
        self.history.append({"role": "assistant", "content": None, "tool_calls": [call]})

    def report(self, results):
        self.history += [{"role": "tool", "tool_call_id": call_id, "content": text} for call_id, text in results.items()]

    def answer(self, must_call=False, must_think=False):
        options = self.options | {"messages": self.history}
        options |= {"tool_choice": "required"} if must_call else {}
        options |= {"reasoning_effort": "low"} if must_think else {}
        if self.is_streamed:
            completion = self.case.streamed_chat(stream_options={"include_usage": True}, **options)
        else:
            completion = self.case.chat(**options)
        [choice] = completion.choices
        reply = choice.message
        self.history.append(reply.model_dump(exclude_none=True))
        calls = [(call.id, call.function.name, json.loads(call.function.arguments)) for call in reply.tool_calls or []]
        is_complete = choice.finish_reason == ("tool_calls" if calls else "stop")
        tokens = completion.usage.prompt_tokens, completion.usage.completion_tokens
        return Turn(reply.content or "", calls, getattr(reply, "reasoning_content", ""), is_complete, tokens)


class Responses(Conversation):
    limit_key = "max_output_tokens"

    def tool(self, name, schema):
        return {"type": "function", "name": name, "description": name, "parameters": schema, "strict": False}

    def show(self, data):
        return self.say([{"type": "input_image", "image_url": f"data:image/png;base64,{data}", "detail": "auto"}])

    def recall(self, call_id, name, arguments):
        self.history.append({"type": "function_call", "call_id": call_id, "name": name, "arguments": json.dumps(arguments)})

    def report(self, results):
        self.history += [
            {"type": "function_call_output", "call_id": call_id, "output": text} for call_id, text in results.items()
        ]

    def answer(self, must_call=False, must_think=False):
        options = self.options | {"input": self.history}
        options |= {"tool_choice": "required"} if must_call else {}
        options |= {"reasoning": {"effort": "low", "summary": "auto"}} if must_think else {}
        response = self.stream(options) if self.is_streamed else self.case.openai.responses.create(**options)
        self.history += [item.to_dict() for item in response.output]
        calls = [
            (item.call_id, item.name, json.loads(item.arguments)) for item in response.output if item.type == "function_call"
        ]
        reasoning = "".join(part.text for item in response.output if item.type == "reasoning" for part in item.summary)
        tokens = response.usage.input_tokens, response.usage.output_tokens
        return Turn(response.output_text, calls, reasoning, response.status == "completed", tokens)

    def stream(self, options):
        events = list(self.case.openai.responses.create(stream=True, **options))
        text = "".join(event.delta for event in events if event.type == "response.output_text.delta")
        self.case.assertEqual(text, events[-1].response.output_text)
        return events[-1].response


class AccumulatedResponses(Responses):
    """Uses the SDK's helper, which checks the order and the ids of events, and which llama.cpp's own events do not satisfy."""

    def stream(self, options):
        with self.case.openai.responses.stream(**options) as stream:
            events = list(stream)
            response = stream.get_final_response()
        self.case.assertEqual([event.sequence_number for event in events], list(range(len(events))))
        arguments = "".join(event.delta for event in events if event.type == "response.function_call_arguments.delta")
        self.case.assertEqual(arguments, "".join(item.arguments for item in response.output if item.type == "function_call"))
        text = "".join(event.delta for event in events if event.type == "response.output_text.delta")
        self.case.assertEqual(text, response.output_text)
        return response


class Messages(Conversation):
    limit_key = "max_tokens"

    def tool(self, name, schema):
        return {"name": name, "description": name, "input_schema": schema}

    def show(self, data):
        return self.say([{"type": "image", "source": {"type": "base64", "media_type": "image/png", "data": data}}])

    def recall(self, call_id, name, arguments):
        self.history.append(
            {"role": "assistant", "content": [{"type": "tool_use", "id": call_id, "name": name, "input": arguments}]}
        )

    def report(self, results):
        self.say([{"type": "tool_result", "tool_use_id": call_id, "content": text} for call_id, text in results.items()])

    def answer(self, must_call=False, must_think=False):
        options = self.options | {"messages": self.history}
        options |= {"tool_choice": {"type": "any"}} if must_call else {}
        options |= {"thinking": {"type": "adaptive"}} if must_think else {}
        message = (self.case.streamed_message if self.is_streamed else self.case.message)(**options)
        self.history.append({"role": "assistant", "content": message.content})
        text = "".join(block.text for block in message.content if block.type == "text")
        calls = [(block.id, block.name, block.input) for block in message.content if block.type == "tool_use"]
        reasoning = "".join(block.thinking for block in message.content if block.type == "thinking")
        usage = message.usage
        tokens = usage.input_tokens + (usage.cache_read_input_tokens or 0), usage.output_tokens
        return Turn(text, calls, reasoning, message.stop_reason == ("tool_use" if calls else "end_turn"), tokens)
