"""Requests that together have every type, member and literal of the pinned SDKs, and the counts that their responses report."""

import collections.abc
import typing
from collections.abc import Iterator

import pydantic
import typing_extensions

# What the SDKs' documentation describes as stored state, or as another model or place. It is independent of the gateway's table.
NAMES_SOMETHING = {
    *("background_options", "comparison_response_id", "container_id", "conversation", "fallback_credit_token", "file_id"),
    *("file_ids", "previous_message_id", "previous_response_id", "resumption", "skill_id", "thread", "tunnel_id"),
    *("vector_store_ids", "/background", "audio.id", "container.id", "prompt.id", "voice.id"),
    *("model", "/fallbacks", "/inference_geo", "/storage_routing"),
}
NAMING_VALUES = {("container", "a"), ("bill_to", "user_profile"), ("type", "item_reference")}
# The SDKs send these as headers.
HEADERS = {"/betas", "/user_profile_id", "/workspace_id"}
# An application may use any keys, also those that mean something elsewhere.
FREE = {"model": "a", "file_id": "a"}
SCALARS = {str: ["a"], int: [1], float: [0.5], bool: [True, False], object: [FREE], typing.Any: [FREE]}


class Examples:
    """Expands each type once for each key that leads to it. Later it gets only its required members."""

    def __init__(self) -> None:
        self.seen: set[tuple] = set()

    def of(self, kind: object, path: tuple = (), is_minimal: bool = False) -> list:
        """Returns values of a type; none if all of them name something."""
        origin, arguments = typing.get_origin(kind), typing.get_args(kind)
        if typing_extensions.is_typeddict(kind):
            return self.objects(kind, path, is_minimal)
        if hasattr(kind, "__value__"):
            return self.of(kind.__value__, path, is_minimal)
        if origin in (typing.Literal, typing_extensions.Literal):
            return list(arguments)
        if origin is dict:
            # These are definitions of tools, whose keys the provider reads.
            if path[-1] == "tools":
                return [{"type": "function", "name": "a"}]
            key = "50256" if path[-1] == "logit_bias" else "model"
            return [{key: value} for value in self.of(arguments[1], (*path, "*"), is_minimal)]
        if isinstance(origin, type) and issubclass(origin, collections.abc.Iterable) or "Sequence" in str(origin):
            elements = [] if path.count(path[-1]) > 2 else self.of(arguments[0], path, is_minimal)
            elements = [element for element in elements if not is_stored_reasoning(element)]
            return [elements[:1] if is_minimal else elements]
        if arguments:
            return [value for argument in arguments for value in self.of(argument, path, is_minimal)]
        return SCALARS.get(kind, [])

    def objects(self, kind: typing.Any, path: tuple, is_minimal: bool) -> list[dict]:
        visit = (kind, *path[-1:])
        is_minimal |= visit in self.seen
        if not is_minimal:
            self.seen.add(visit)
        members = {}
        required = required_members(kind)
        for name, member in typing_extensions.get_type_hints(kind).items():
            if is_minimal and name not in {*required, "type"}:
                continue
            placed = f"{path[-1]}.{name}" if path else f"/{name}"
            if placed == "/model" or placed in HEADERS:
                continue
            values = [] if {name, placed} & NAMES_SOMETHING else self.of(member, (*path, name), is_minimal)
            values = [value for value in values if not isinstance(value, str) or (name, value) not in NAMING_VALUES]
            if values:
                members[name] = values
            elif name in required or name == "type":
                return []
        count = 1 if is_minimal else max(map(len, members.values()), default=1)
        return [{name: values[index % len(values)] for name, values in members.items()} for index in range(count)]


def is_stored_reasoning(value: object) -> bool:
    return isinstance(value, dict) and value.get("type") == "reasoning" and "encrypted_content" not in value


def required_members(kind: typing.Any) -> set[str]:
    hints = typing_extensions.get_type_hints(kind, include_extras=True)
    return {name for name, hint in hints.items() if typing.get_origin(hint) is typing_extensions.Required}


def counts(kind: object, path: tuple = ()) -> Iterator[str]:
    """Yields the path of each number in a type of responses."""
    if kind in (int, float):
        yield ".".join(path)
    elif isinstance(kind, type) and issubclass(kind, pydantic.BaseModel):
        for name, field in kind.model_fields.items():
            yield from counts(field.annotation, (*path, name))
    elif typing.get_origin(kind) not in (typing.Literal, typing_extensions.Literal):
        for argument in typing.get_args(kind):
            yield from counts(argument, path)
