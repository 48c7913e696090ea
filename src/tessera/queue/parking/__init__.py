"""Make a task wait for input, and resume it with the answer."""
