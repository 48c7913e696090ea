-- name: view_key_hash
-- A hash as it is stored for a key with the `view` scope (see `api_keys.py`).
$1 || '.view'

-- name: is_view_key
-- 1 if a stored hash belongs to a key with the `view` scope, otherwise 0.
case when $1 like '%.view' then 1 else 0 end
