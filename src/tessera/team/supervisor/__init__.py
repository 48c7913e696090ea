"""Run a team's workers, for `tessera up` and for leads alike. Start reading at `supervisor.py`."""
