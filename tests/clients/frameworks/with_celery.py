"""Sends numbers as tasks, or prints those that arrive."""

import contextlib
import itertools
import os
import sys
import time

from recipe import app


@app.task(name="show")
def show(number):
    os.write(1, f"{number}\n".encode())


if sys.argv[1] == "work":
    app.worker_main(["worker", "--concurrency=1", "--loglevel=warning"])
else:
    for number in itertools.count():
        with contextlib.suppress(Exception):
            show.delay(number)
        time.sleep(0.05)
