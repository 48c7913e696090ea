"""A swarm of processes that analyzes the Python standard library: `python -m examples.stdlib_swarm`.

Read `work.py` first (the logic for each task kind), then `worker.py` (the worker process), then `__main__.py`
(the parent process).
"""
