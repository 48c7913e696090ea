"""Parse, format and measure times and durations. The clock itself is in `core/runtime.py`."""
