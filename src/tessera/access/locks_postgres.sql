-- Row locks that are taken before the statement of the same name reads a row that another transaction could
-- change. Each lock is a separate statement, so the read that follows sees whatever was committed during the
-- wait.

-- name: approval_hashed
-- Lock an approval, so that it is used for only one key.
select a.expires_at from approvals a where a.approval_sha256 = :approval_sha256 for no key update;

-- name: key_named
-- Lock an API key before revoking it.
select k.expires_at from keys k where k.key_id = :key_id for no key update;
