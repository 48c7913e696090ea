"""Search stored data: JSON records, files, saved procedures and past failures.

Two terms appear in this package's names:

- *noun*: any stored record or file.
- *reflex*: a saved procedure, such as what to do when the build runs out of disk space.
"""
