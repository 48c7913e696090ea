"""Authorization: API keys and their permissions (grants).

Some tasks act on the outside world (the `public` effect class). A key that can run such tasks is issued only
with the approval of the store's owner.
"""
