"""Stop sequences and defaults at models that refuse them, as the SDKs see them."""

from case import ScriptedCase, tenant, text
from provider import DONE, USAGE, chunk, completion, failure, stream, whole
from speakers import ResponsesSpeaker

PIECES = "Thought: look it up. Obser", "vation: invented"
STOP = ["Observation:"]
KEPT = "Thought: look it up. "


def refusal():
    return failure(400, "Unsupported parameter: 'stop' is not supported with this model.")


def deltas():
    return [chunk({"content": piece}) for piece in PIECES]


class Stops(ScriptedCase):
    @classmethod
    def prepare(cls):
        super().prepare()
        cls.responses = ResponsesSpeaker("responses")
        cls.add_provider("responses", cls.responses.url, formats=["responses"])

    @tenant()
    def test_refusal_is_remembered_and_the_reported_usage_is_charged(self):
        answer = "".join(PIECES)
        streamed = stream(*deltas(), chunk({}, "length"), chunk(usage=USAGE), DONE)
        self.first.script = [refusal(), whole(completion(answer)), streamed]
        for result in self.chat(stop=STOP, n=1), self.streamed_chat(stop=STOP, stream_options={"include_usage": True}):
            self.assertEqual((text(result), result.choices[0].finish_reason, result.usage.total_tokens), (KEPT, "stop", 37))
        self.assertEqual([request.json.keys() & {"stop", "n"} for request in self.first.requests], [{"stop"}, set(), set()])
        self.assert_usage(model_requests=2, input_tokens=60, output_tokens=14)

    @tenant(chat="responses")
    def test_responses_target_serves_stop_sequences(self):
        for ask in self.message, self.streamed_message:
            answer = ask("chat", stop_sequences=['"🌍'])
            self.assertEqual((answer.content[0].text, answer.stop_reason, answer.stop_sequence), ("Grüße ", "stop_sequence", '"🌍'))
        self.assert_usage(model_requests=2, input_tokens=60, output_tokens=14)

    @tenant()
    def test_provider_that_goes_on_after_the_sequence_is_charged_in_full(self):
        rest = [chunk({"content": "more"})] * 300
        self.first.script = [refusal(), stream(*deltas(), *rest, chunk({}, "stop"), chunk(usage=USAGE), DONE)]
        answer = self.streamed_chat(stop=STOP)
        self.assertEqual((text(answer), answer.choices[0].finish_reason), (KEPT, "stop"))
        self.assert_usage(model_requests=1, input_tokens=30, output_tokens=7)
