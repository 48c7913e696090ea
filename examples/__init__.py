"""Small standalone example programs. Run one with `python examples/hello.py`."""
