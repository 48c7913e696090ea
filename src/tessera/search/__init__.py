"""One ranked search over a store's task results, notes, feed items, records and files.

`search.py` has the operation, and `indexing.py` keeps the index of results, notes and feed items up to date.
"""
