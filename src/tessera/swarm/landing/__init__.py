"""Merge agents' finished branches into the target branch. This is called landing.

Each branch passes through preliminary stages, such as review, and then goes to the merge queue or to a pull
request.
"""
