"""Chromium plays and seeks in a video of 200 MB through a tunnel, with `cache = true` and the default limits."""

import functools
import io
import math
import random

import av
from harness import eventually
from shared import MIB, ONLY_EU, CacheCase, Chromium, File

VIDEO_BYTES = 200 * MIB
FRAMES_PER_S = 10
# Plays half a second at each of some fractions of the duration, and returns whether frames were decoded there.
WATCH = """
const video = document.createElement('video')
const until = name => new Promise((resolve, reject) => {
  video.addEventListener(name, resolve, { once: true })
  video.onerror = () => reject(video.error.message)
})
video.muted = true
video.src = SOURCE
document.body.append(video)
await until('loadedmetadata')
const played = []
for (const fraction of FRACTIONS) {
  const start = Math.floor(fraction * video.duration)
  video.currentTime = start
  await until('seeked')
  const frames = video.getVideoPlaybackQuality().totalVideoFrames
  await video.play()
  while (video.currentTime < start + 0.5) await until('timeupdate')
  video.pause()
  played.push(video.getVideoPlaybackQuality().totalVideoFrames > frames)
}
return played
"""


class AtEdge(CacheCase):
    def test_second_viewer_causes_no_request(self) -> None:
        content = make_video()
        video = self.origin.add(File(content, content_type="video/mp4"))
        page = self.origin.add(body="<!doctype html><link rel=icon href=data:,><body>", content_type="text/html")
        # The connections are not encrypted, so any certificate does.
        browser = self.enterContext(Chromium(self.directory / "authority/ca.pem", {"shop.test": self.edge.address}, []))

        def watch(*fractions: float) -> None:
            with browser.tab(f"http://shop.test{page.path}") as tab:
                played = tab.run(f"const SOURCE = '{video.path}', FRACTIONS = {list(fractions)}; {WATCH}")
            self.assertEqual(played, [True] * len(fractions))

        watch(0, 0.8, 0.3)
        caching = self.serving if self.residency == ONLY_EU else self.edge
        entries = functools.partial(caching.metric, "graticule_cache_entries")
        # The page, the head and the slices. A debug build takes long to send them through a tunnel.
        while (stored := entries()) < 2 + math.ceil(len(content) / MIB):
            eventually(f"there are more than {stored} entries", lambda stored=stored: entries() > stored)
        ranges = [request["range"] for request in video.requests]
        print(f"the first viewer has caused {ranges}")
        watch(0, 0.55, 0.95, 0.1)
        self.assertEqual((len(page.requests), len(video.requests)), (1, len(ranges)))


class AtServingNode(AtEdge):
    residency = ONLY_EU


def make_video() -> bytes:
    """Repeats one second of noise. The index is at the end, so that a browser has to seek before it plays."""
    second, video = io.BytesIO(), io.BytesIO()
    with av.open(second, "w", "mp4") as output:
        stream = output.add_stream("libx264", FRAMES_PER_S, {"preset": "ultrafast", "crf": "10"}, width=320, height=240)
        for number in range(FRAMES_PER_S):
            frame = av.VideoFrame(320, 240, "yuv420p")
            for plane in frame.planes:
                plane.update(random.Random(number).randbytes(plane.buffer_size))
            output.mux(stream.encode(frame))
        output.mux(stream.encode())
    second.seek(0)
    with av.open(second, "r") as source, av.open(video, "w", "mp4") as output:
        stream = output.add_stream_from_template(source.streams.video[0])
        packets = [packet for packet in source.demux() if packet.size]
        number = 0
        while video.tell() < VIDEO_BYTES:
            original = packets[number % len(packets)]
            packet = av.Packet(bytes(original))
            packet.stream, packet.time_base, packet.is_keyframe = stream, original.time_base, original.is_keyframe
            packet.pts = packet.dts = number * original.duration
            output.mux(packet)
            number += 1
    return video.getvalue()
