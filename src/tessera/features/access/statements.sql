-- name: key_hashed
-- row: KeyRow
-- Find an API key by the hash of its secret. `key_lookup.stored_form` explains the suffix.
select key_id, name, grant_json, created_at, expires_at, revoked_at,
  case when key_sha256 like '%.view' then 1 else 0 end as is_view
from keys where key_sha256 in (:key_sha256, :key_sha256 || '.view');

-- name: key_named
-- row: KeyRow
-- Find an API key by its id.
select key_id, name, grant_json, created_at, expires_at, revoked_at,
  case when key_sha256 like '%.view' then 1 else 0 end as is_view
from keys where key_id = :key_id;

-- name: keys_page
-- row: KeyRow
-- List API keys, oldest first. Their ids sort by creation time.
select key_id, name, grant_json, created_at, expires_at, revoked_at,
  case when key_sha256 like '%.view' then 1 else 0 end as is_view
from keys
where key_id > :after order by key_id limit :limit;

-- name: key_standing
-- row: KeyValidityRow
-- remembered until: add_key, revoke_key
-- Read an API key's expiry and revocation times.
select expires_at, revoked_at from keys where key_id = :key_id;

-- name: add_key
-- Store a key's hash and grant.
insert into keys (key_id, key_sha256, name, grant_json, created_at, expires_at)
values (:key_id, :key_sha256, :name, :grant_json, :now, :expires_at);

-- name: revoke_key
-- Revoke an API key, unless it is already revoked.
update keys set revoked_at = :now where key_id = :key_id and revoked_at is null;

-- name: approval_hashed
-- row: ApprovalRow
-- Find an approval by the hash of its token.
select grant_json, expires_at, key_id from approvals where approval_sha256 = :approval_sha256;

-- name: add_approval
-- Store an approval's hash and the grant it is for.
insert into approvals (approval_sha256, grant_json, created_at, expires_at)
values (:approval_sha256, :grant_json, :now, :expires_at);

-- name: consume_approval
-- Mark an unused approval as used by a key.
update approvals set key_id = :key_id where approval_sha256 = :approval_sha256 and key_id is null;

-- name: delete_expired_links
-- Delete the sign-in links that have expired. Their prefix sorts after every hexadecimal hash.
delete from approvals where approval_sha256 > :prefix and expires_at <= :now;

-- name: key_of_links
-- row: KeyRow
-- Find the key that a user's sign-in links act as, if it stays valid until the given time.
select key_id, name, grant_json, created_at, expires_at, revoked_at,
  case when key_sha256 like '%.view' then 1 else 0 end as is_view
from keys
where key_sha256 > 'link' and name = :name and grant_json = :grant_json and revoked_at is null and expires_at > :until
order by key_sha256 limit 1;
