"""Search stored data: JSON records, files (objects), saved procedures and past failures.

The code calls a record or object a *noun*. A *reflex* is a saved procedure: a record with a `trigger`, such
as "the build runs out of disk", and the `step` to take in that situation.
"""
