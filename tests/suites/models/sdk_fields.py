"""The request fields of the pinned SDKs, and their classes in the table that the gateway is built with."""

import re
import typing
from collections import deque
from dataclasses import dataclass
from pathlib import Path

import typing_extensions
from anthropic.types import AnthropicBetaParam, message_count_tokens_params, message_create_params
from anthropic.types.beta import message_count_tokens_params as beta_message_count_tokens_params
from anthropic.types.beta import message_create_params as beta_message_create_params
from openai.types import completion_create_params as text_completion_create_params
from openai.types import embedding_create_params, image_generate_params, moderation_create_params
from openai.types.audio import speech_create_params
from openai.types.beta import response_create_params as beta_response_create_params
from openai.types.chat import completion_create_params
from openai.types.responses import input_token_count_params, response_compact_params, response_create_params

TABLE = Path(__file__).parents[3] / "node/features/models/core/src/request/fields.txt"
REFUSED = {"state", "routing", "account"}
REQUESTS = [
    ("/chat/completions", completion_create_params.CompletionCreateParams),
    ("/embeddings", embedding_create_params.EmbeddingCreateParams),
    ("/responses", response_create_params.ResponseCreateParams),
    ("/responses", beta_response_create_params.ResponseCreateParams),
    ("/messages", message_create_params.MessageCreateParams),
    ("/messages", beta_message_create_params.MessageCreateParams),
]
# The further endpoints whose requests are JSON.
OTHER_REQUESTS = [
    ("/audio/speech", speech_create_params.SpeechCreateParams),
    ("/completions", text_completion_create_params.CompletionCreateParams),
    ("/images/generations", image_generate_params.ImageGenerateParams),
    ("/messages/count_tokens", message_count_tokens_params.MessageCountTokensParams),
    ("/messages/count_tokens", beta_message_count_tokens_params.MessageCountTokensParams),
    ("/moderations", moderation_create_params.ModerationCreateParams),
    ("/responses/compact", response_compact_params.ResponseCompactParams),
    ("/responses/input_tokens", input_token_count_params.InputTokenCountParams),
]
# What these refer to depends on their place, so the table must name that.
AMBIGUOUS = {"id", "token"}
# A step of a path that leads to an element of an array.
ELEMENT = None


@dataclass(frozen=True)
class Field:
    endpoint: str
    path: tuple

    @property
    def keys(self):
        return [step for step in self.path if step is not ELEMENT]

    def __str__(self):
        return f"{self.endpoint} {'.'.join(self.keys)}"

    def nest(self, value):
        """Returns the members of a request in which the field has this value."""
        for step in reversed(self.path):
            value = [value] if step is ELEMENT else {step: value}
        return value


def read_table():
    """Returns the class of each entry. The names of beta features have the prefix `beta:`."""
    classes = {}
    for section, words in re.findall(r"^\[(.+)\]$([^\[]*)", re.sub(r"#.*", "", TABLE.read_text()), re.MULTILINE):
        for word in words.split():
            assert word not in classes, f"{word} is listed twice"
            classes[word] = section
    return classes


def classify(table, keys):
    """Returns the class of the field at the end of these keys, or None."""
    name = keys[-1]
    placed = table.get(f"/{name}" if len(keys) == 1 else f"{keys[-2]}.{name}")
    general = table.get(name)
    needs_place = general == "passed" and (len(keys) == 1 or name in AMBIGUOUS)
    return placed or (None if needs_place else general)


def fields(requests=REQUESTS):
    """Yields each member of each type of a request, with the shortest path to it below each name of a parent."""
    for endpoint, request in requests:
        seen = set()
        queue = deque([(request, ())])
        while queue:
            kind, path = queue.popleft()
            if typing_extensions.is_typeddict(kind):
                visit = (kind, *Field(endpoint, path).keys[-1:])
                if visit not in seen:
                    seen.add(visit)
                    for name, member in typing_extensions.get_type_hints(kind).items():
                        yield Field(endpoint, (*path, name))
                        queue.append((member, (*path, name)))
            elif hasattr(kind, "__value__"):
                queue.append((kind.__value__, path))
            else:
                origin = getattr(typing.get_origin(kind), "__name__", "")
                step = {"Iterable": [ELEMENT], "list": [ELEMENT], "dict": ["name"]}.get(origin, [])
                queue.extend((argument, (*path, *step)) for argument in typing.get_args(kind))


def betas():
    """Returns the values of `anthropic-beta` that the SDK knows."""
    return [beta for choice in typing.get_args(AnthropicBetaParam) for beta in typing.get_args(choice)]


def beta_entry(beta):
    return "beta:" + re.sub(r"-\d{4}-\d\d-\d\d$", "", beta)
