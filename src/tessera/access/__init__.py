"""Authorization: API keys and their permissions (grants).

A key for tasks with public side effects (the `public` effect class) can be issued only with an approval from
the store's owner.
"""
