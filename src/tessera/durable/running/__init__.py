"""One run of a task function: `handler` starts it, `dispatch` places its calls, and `ending` concludes it."""
