"""Hold a task back until the work of its dependencies is available to build on.

The store makes a task ready as soon as its dependencies have ended, even if they failed. Team workers are
stricter. They postpone a task while a dependency is being merged, and ask a person what to do if a
dependency has failed.
"""
