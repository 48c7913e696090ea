"""Naming the line of another thread must not disturb the process."""

import subprocess
import sys

import pytest

# The callback stands for a finalizer that does I/O, and so lets the other thread run.
PROGRAM = """
import gc, threading, time
from tessera.worker.activity import Activity

def small_frames(depth):
    return small_frames(depth - 1) if depth else time.sleep(1e-5)

def large_frames(depth, a={}, b=1, c={}, d=2, e=3, f=4, g=5, h=6, i=7):
    return large_frames(depth - 1) if depth else time.sleep(1e-5)

def work():
    while True:
        small_frames(300)
        large_frames(200)

thread = threading.Thread(target=work, daemon=True)
thread.start()
gc.callbacks.append(lambda *_: time.sleep(1e-4))
gc.set_threshold(30)
for _ in range(300):
    time.sleep(1e-4)
    position = Activity().position(thread)
print(gc.isenabled(), position)
"""


@pytest.mark.costly
def test_a_stack_is_read_while_its_thread_runs_and_garbage_is_collected():
    printed = subprocess.check_output([sys.executable, "-c", PROGRAM], text=True)

    assert printed.startswith("True the task is at <string>:")
