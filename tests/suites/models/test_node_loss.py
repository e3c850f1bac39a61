"""A serving node that ends in the middle of streams."""

import anthropic
import openai
from case import HELLO, ScriptedCase
from provider import STALL, chunks, event, message_events, response, stream, text_block


class NodeLoss(ScriptedCase):
    settings = 'drain.deadline = "1s"'

    def test_streams_of_every_format_end_with_an_error_event(self) -> None:
        opening = event("response.created", response=response("in_progress", None))
        for end in self.serving.stop, self.serving.kill:
            self.first.script = [
                stream(*chunks("half")[:-3], STALL),
                stream(opening, event("response.output_text.delta", delta="half"), STALL),
            ]
            self.claude.script = [stream(*message_events(text_block("half"))[:-3], STALL)]
            streams = [
                (self.chat("single", stream=True), openai.APIError),
                (self.openai.responses.create(model="single", input="Hello", stream=True), openai.APIError),
                (self.message(stream=True), anthropic.APIStatusError),
            ]
            end()
            self.serving.start()
            for events, error in streams:
                with self.subTest(end.__name__, path=events.response.url.path), self.assertRaisesRegex(error, "node was lost"):
                    list(events)
            self.fleet.until_ready()
            self.fleet.until_connected()
            self.assertEqual(self.post("/v1/chat/completions", {"model": "chat", "messages": HELLO})[0], 200)
