"""The Cloudflare D1 storage engine. It reaches the database through a Cloudflare Worker.

An operation's reads are prefetched in one request. Its writes are buffered and sent as one batch, which first
checks that the rows it read are unchanged.

Why: docs/decisions/d1.md
"""
