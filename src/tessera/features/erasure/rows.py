"""Database rows for erasure."""

from __future__ import annotations
