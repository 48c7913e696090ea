"""Authorization: API keys and their permissions (grants).

Issuing a key with the `public` effect class also needs an approval from the store's owner.
"""
