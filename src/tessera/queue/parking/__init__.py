"""The questions that tasks wait on, and their answers. The operations are `queue/park.py` and `resume.py`."""
