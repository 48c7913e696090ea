-- name: awaits_limit
-- An `awaited` column names a limit, as the schema of a mailbox without a name (see `suspensions.py`).
$1 like '%"":"%'
