"""Canonical JSON (RFC 8785) and receipt hashing, for programs that verify receipts."""

from tessera.core.canonical_json import canonical, json_text, receipt_hash, strict_json

__all__ = ["canonical", "json_text", "receipt_hash", "strict_json"]
