"""One run of a task function.

`handler` starts it, `dispatch` finds each call in the history, `steps` and `waits` carry out the new calls,
and `ending` decides what follows. They share the state in `execution`.
"""
