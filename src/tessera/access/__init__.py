"""Authorization: API keys and their permissions (grants).

A key can be allowed to create and run tasks that affect the outside world, such as by sending email. Issuing
that kind of key needs the approval of the store's owner.
"""
