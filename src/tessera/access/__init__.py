"""Authorization: API keys and their permissions (grants).

The store's owner must approve any key that lets tasks act on the outside world, such as by sending email.
"""
