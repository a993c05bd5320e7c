"""Sends numbers as jobs, or prints those that arrive."""

import contextlib
import itertools
import sys
import time

from recipe import queue, work

if sys.argv[1] == "work":
    work()
else:
    for number in itertools.count():
        with contextlib.suppress(Exception):
            queue.enqueue("os.write", 1, f"{number}\n".encode())
        time.sleep(0.1)
