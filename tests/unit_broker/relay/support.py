"""Shared code of the relay's tests."""

import asyncio
import functools


def on_real_loop(test):
    """Run an async test that uses sockets."""

    @functools.wraps(test)
    def run(**arguments):
        asyncio.run(test(**arguments))

    return run
