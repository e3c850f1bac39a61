"""Background tasks whose errors end the run."""

import asyncio


class Tasks:
    def __init__(self):
        self.running = set()
        self.failure = asyncio.get_running_loop().create_future()

    def start(self, coroutine):
        task = asyncio.create_task(coroutine)
        self.running.add(task)
        task.add_done_callback(self.finish)
        return task

    def finish(self, task):
        self.running.remove(task)
        if not task.cancelled() and task.exception() and not self.failure.done():
            self.failure.set_exception(task.exception())

    async def watch(self, coroutine):
        """Runs a coroutine until it ends or any task fails, and then cancels all tasks."""
        await asyncio.wait([self.start(coroutine), self.failure], return_when=asyncio.FIRST_COMPLETED)
        for task in self.running:
            task.cancel()
        await asyncio.gather(*self.running, return_exceptions=True)
        if self.failure.done():
            self.failure.result()
