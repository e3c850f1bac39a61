"""Refuses requests as OpenAI and Anthropic do: by the types of their SDKs, and by rules that types cannot express."""

import functools
import itertools
import json
import re
import types
import typing

import typing_extensions
from anthropic.types.beta.message_create_params import MessageCreateParams
from openai.types.chat.completion_create_params import CompletionCreateParams
from openai.types.responses.response_create_params import ResponseCreateParams
from speakers import parts_of

COMBINATORS = {"anyOf", "oneOf", "allOf"}
# The SDK requires these, but the API does not.
OPTIONAL = {"strict", "detail", "status", "annotations", "id", "parameters"}


class RefusedError(Exception):
    def __init__(self, message, param=None, code=None):
        super().__init__(message)
        self.body = {"error": {"type": "invalid_request_error", "message": message, "param": param, "code": code}}


def require(condition, message, param=None, code=None):
    if not condition:
        raise RefusedError(message, param, code)


@functools.cache
def members_of(kind):
    hints = typing_extensions.get_type_hints(kind, include_extras=True)
    required = {name for name, hint in hints.items() if typing.get_origin(hint) is typing.Required}
    return typing_extensions.get_type_hints(kind), required - OPTIONAL


def mismatches(value, kind, path=()):
    """Returns each path at which a value is `unknown`, `missing` or `invalid` for a type of an SDK."""
    origin, arguments = typing.get_origin(kind), typing.get_args(kind)
    if hasattr(kind, "__value__"):
        return mismatches(value, kind.__value__, path)
    if origin in (typing.Union, types.UnionType):
        # The closest variant is one with the same tag.
        tags = path, (*path, "type"), (*path, "role")
        variants = [mismatches(value, variant, path) for variant in arguments]
        return min(variants, key=lambda found: (any(at in tags for at, _ in found), len(found)))
    if typing_extensions.is_typeddict(kind) and isinstance(value, dict):
        members, required = members_of(kind)
        found = [((*path, name), "missing") for name in sorted(required - value.keys())]
        for name, member in value.items():
            if member is not None or name in required:
                found += mismatches(member, members[name], (*path, name)) if name in members else [((*path, name), "unknown")]
        return found
    if origin is typing.Literal:
        matches = value in arguments
    elif origin is dict or typing_extensions.is_typeddict(kind):
        matches = isinstance(value, dict)
    elif origin and isinstance(value, list):
        return [found for index, element in enumerate(value) for found in mismatches(element, arguments[0], (*path, index))]
    else:
        matches = not origin and isinstance(value, int | float if kind is float else kind)
    return [] if matches else [(path, "invalid")]


def check_openai_types(body, kind):
    for path, problem in mismatches(body, kind):
        param = "".join(f"[{step}]" if isinstance(step, int) else f".{step}" for step in path)[1:]
        require(problem != "unknown", f"Unknown parameter: '{param}'.", param, "unknown_parameter")
        require(problem != "missing", f"Missing required parameter: '{param}'.", param, "missing_required_parameter")
        raise RefusedError(f"Invalid value for '{param}'.", param, "invalid_value")


def subschemas(schema):
    if isinstance(schema, dict):
        yield schema
        named = [*schema.get("properties", {}).values(), *schema.get("$defs", {}).values()]
        for child in [*named, schema.get("items"), *(variant for key in COMBINATORS for variant in schema.get(key, []))]:
            yield from subschemas(child)


def check_openai_schema(holder, key):
    name, schema = holder["name"], holder.get(key) or {}
    require(re.fullmatch(r"[a-zA-Z0-9_-]{1,64}", name), f"Invalid name '{name}': string does not match pattern.")
    invalid = f"Invalid schema for function '{name}':"
    if key == "parameters" or holder.get("strict"):
        require(
            schema.get("type", "object") == "object" and not schema.keys() & {*COMBINATORS, "enum", "not"},
            f"{invalid} schema must have type 'object' and not have 'oneOf'/'anyOf'/'allOf'/'enum'/'not' at the top level.",
        )
    for part in subschemas(schema):
        if holder.get("strict") and part.get("type") == "object":
            is_closed = part.get("additionalProperties") is False
            require(is_closed, f"{invalid} 'additionalProperties' is required to be supplied and to be false.")
            require(
                set(part.get("required", [])) == set(part.get("properties", {})),
                f"{invalid} 'required' is required to be supplied and to be an array including every key in properties.",
            )


def check_id(value, param, length_max):
    expected = f"Expected a string with maximum length {length_max}, but got a string with length {len(value)} instead."
    require(len(value) <= length_max, f"Invalid '{param}': string too long. {expected}", param, "string_above_max_length")


def check_chat(body):
    check_openai_types(body, CompletionCreateParams)
    require(body["messages"], "Invalid 'messages': empty array.", "messages", "empty_array")
    for key in body.keys() & {"tool_choice", "parallel_tool_calls"}:
        require(body.get("tools"), f"Invalid value for '{key}': '{key}' is only allowed when 'tools' are specified.", key)
    for key in body.keys() & {"max_tokens", "max_completion_tokens"}:
        supported = f"This model supports at most 16384 completion tokens, whereas you provided {body[key]}."
        require((body[key] or 0) <= 16384, f"max_tokens is too large: {body[key]}. {supported}", "max_tokens", "invalid_value")
    for tool in body.get("tools") or []:
        require(tool["type"] == "function", "Invalid value. Supported values are: 'function'.", "tools")
        check_openai_schema(tool["function"], "parameters")
    if output := (body.get("response_format") or {}).get("json_schema"):
        check_openai_schema(output, "schema")
    pending = set()
    unanswered = "An assistant message with 'tool_calls' must be followed by tool messages responding to each 'tool_call_id'."
    for index, turn in enumerate(body["messages"]):
        if turn["role"] == "tool":
            require(turn["tool_call_id"] in pending, "Messages with role 'tool' must respond to a message with 'tool_calls'.")
            pending.remove(turn["tool_call_id"])
            continue
        require(not pending, unanswered, "messages")
        for position, call in enumerate(turn.get("tool_calls") or []):
            check_id(call["id"], f"messages[{index}].tool_calls[{position}].id", 40)
            pending.add(call["id"])
        require(pending or turn.get("content") not in (None, []), "Invalid value for 'content': expected a string, got null.")
        for file in (part["file"] for part in parts_of(turn.get("content")) if "file_data" in part.get("file", {})):
            require(file["file_data"].startswith("data:application/pdf;"), "Invalid file data: unsupported MIME type.")
            require("filename" in file, "Missing required parameter: 'filename'.")
    require(not pending, unanswered, "messages")


def check_responses(body):
    # Codex sends `client_metadata`, the ids of messages and the status of custom calls, which the SDK lacks.
    items = body.get("input")
    items = [item | {"id": None, "status": None} for item in items] if isinstance(items, list) else items
    check_openai_types(body | {"client_metadata": None, "input": items}, ResponseCreateParams)
    limit = body.get("max_output_tokens") or 16
    below = f"Invalid 'max_output_tokens': integer below minimum value. Expected a value >= 16, but got {limit} instead."
    require(limit >= 16, below, "max_output_tokens", "integer_below_min_value")
    require(body.get("input"), "One of 'input' or 'previous_response_id' or 'prompt' or 'conversation_id' must be provided.")
    for tool in body.get("tools") or []:
        if tool["type"] == "function":
            check_openai_schema(tool, "parameters")
    output = (body.get("text") or {}).get("format", {})
    if output.get("type") == "json_schema":
        check_openai_schema(output, "schema")
    elif output.get("type") == "json_object":
        require("json" in json.dumps(body["input"]).lower(), "Response input messages must contain the word 'json'.", "input")
    pending = set()
    for index, item in enumerate(parts_of(body["input"])):
        if item.get("type") in ("function_call", "custom_tool_call"):
            check_id(item["call_id"], f"input[{index}].call_id", 64)
            pending.add(item["call_id"])
        elif item.get("type") in ("function_call_output", "custom_tool_call_output"):
            require(item["call_id"] in pending, "No tool call found for function call output.", "input")
            pending.remove(item["call_id"])
        elif item.get("role") == "assistant":
            require(all(part["type"] != "input_text" for part in parts_of(item["content"])), "Invalid value: 'input_text'.")
    require(not pending, "No tool output found for function call.", "input")


def check_messages(body):
    for path, problem in mismatches(body, MessageCreateParams):
        words = {"unknown": "Extra inputs are not permitted", "missing": "Field required", "invalid": "Input is invalid"}
        raise RefusedError(f"{'.'.join(map(str, path))}: {words[problem]}")
    require(json.dumps(body).count('"cache_control": {') <= 4, "A maximum of 4 blocks with cache_control may be provided.")
    check_anthropic_tools(body)
    check_anthropic_turns(body["messages"])
    if output := body.get("output_config", {}).get("format"):
        check_anthropic_schema(output["schema"], "output_config.format.schema")
    thinking = body.get("thinking", {}).get("type")
    if thinking in ("enabled", "adaptive"):
        require(body.get("temperature", 1) == 1, "`temperature` may only be set to 1 when thinking is enabled.")
    if thinking == "enabled":
        fits = 1024 <= body["thinking"]["budget_tokens"] < body["max_tokens"]
        require(fits, "`max_tokens` must be greater than `thinking.budget_tokens`.")
        is_forced = body.get("tool_choice", {}).get("type") in ("any", "tool")
        require(not is_forced, "Thinking may not be enabled when tool_choice forces tool use.")


def check_anthropic_schema(schema, at):
    for part in subschemas(schema):
        is_open = part.get("type") == "object" and part.get("additionalProperties") is not False
        require(not is_open, f"{at}: For 'object' type, 'additionalProperties' must be explicitly set to false")
        require(not part.keys() & {"minimum", "maximum"}, f"{at}: properties maximum, minimum are not supported")


def check_anthropic_tools(body):
    tools = [tool for tool in body.get("tools", []) if "input_schema" in tool]
    require(len({tool["name"] for tool in tools}) == len(tools), "tools: Tool names must be unique.")
    for index, tool in enumerate(tools):
        at, schema = f"tools.{index}.custom", tool["input_schema"]
        require(re.fullmatch(r"[a-zA-Z0-9_-]{1,128}", tool["name"]), f"{at}.name: String should match pattern")
        require(schema.get("type") == "object", f"{at}.input_schema.type: Field required")
        unsupported = "input_schema does not support oneOf, allOf, or anyOf at the top level"
        require(not schema.keys() & COMBINATORS, f"{at}.input_schema: {unsupported}")
        if tool.get("strict"):
            check_anthropic_schema(schema, at)


def check_anthropic_turns(messages):
    require(messages, "messages: at least one message is required")
    require(all(turn["content"] for turn in messages if turn["role"] != "system"), "messages must have non-empty content")
    pending = set()
    unanswered = "`tool_use` ids were found without `tool_result` blocks immediately after"
    for _, turns in itertools.groupby(messages, lambda turn: turn["role"]):
        blocks = [block for turn in turns for block in parts_of(turn["content"])]
        require({block.get("tool_use_id") for block in blocks[: len(pending)]} == pending, unanswered)
        blocks, pending = blocks[len(pending) :], set()
        for block in blocks:
            require(block["type"] != "tool_result", "unexpected `tool_use_id` found in `tool_result` blocks")
            require(block["type"] != "text" or block["text"].strip(), "text content blocks must contain non-whitespace text")
            if block["type"] == "tool_use":
                require(re.fullmatch(r"[a-zA-Z0-9_-]+", block["id"]), "tool_use.id: String should match pattern")
                require(block["id"] not in pending, "`tool_use` ids must be unique")
                pending.add(block["id"])
    require(not pending, unanswered)
