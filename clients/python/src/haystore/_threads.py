"""Runs the transfers of a file's chunks in parallel."""

from collections.abc import Callable
from concurrent.futures import Future, ThreadPoolExecutor


def submit[*Arguments, T](
    threads: ThreadPoolExecutor, work: Callable[[*Arguments], T], *arguments: *Arguments
) -> Future[T]:
    try:
        return threads.submit(work, *arguments)
    except RuntimeError:
        # Pools refuse work once the main thread has ended, when a last checkpoint may still be unsaved.
        future: Future[T] = Future()
    future.set_result(work(*arguments))
    return future
