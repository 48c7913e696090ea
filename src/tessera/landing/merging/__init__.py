"""Merge agents' finished branches into the target branch. This is called landing.

Each branch is fetched, reviewed if required, and then merged through the merge queue or a pull request.
"""
