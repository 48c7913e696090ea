"""The storage layer: the interfaces that operations use, the SQL catalogue, and the database engines.

An operation sees only the `Transaction` of `port`, and names its SQL, which `catalogue` loads. One that needs
several transactions, such as an upload, is a generator that `operations` runs. The engines are `sqlite`,
`postgres` and `d1`. The last two share `remote_engine`, and learn what to lock and prefetch from `hints`.
"""
