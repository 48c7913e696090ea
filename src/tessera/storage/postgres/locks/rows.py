"""Row types of the locking statements."""

from tessera.core.rows import Scalar

__all__ = ["Scalar"]
