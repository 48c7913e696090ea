"""Start a task only with the work that it depends on.

The store makes a task ready when its dependencies have ended in any way. Workers on a repository are
stricter: they postpone a task while a dependency is landing, and park it if a dependency has failed.
"""
