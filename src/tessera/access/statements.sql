-- name: key_hashed
-- row: KeyRow
-- Find an API key by the hash of its secret. `api_keys.py` explains the suffix.
select key_id, name, grant_json, created_at, expires_at, revoked_at,
  {is_view_key(key_sha256)} as is_view
from keys where key_sha256 in (:key_sha256, {view_key_hash(:key_sha256)});

-- name: key_named
-- row: KeyRow
-- Find an API key by its id.
select key_id, name, grant_json, created_at, expires_at, revoked_at,
  {is_view_key(key_sha256)} as is_view
from keys where key_id = :key_id;

-- name: keys_page
-- row: KeyRow
-- List API keys, oldest first. Their ids sort by creation time.
select key_id, name, grant_json, created_at, expires_at, revoked_at,
  {is_view_key(key_sha256)} as is_view
from keys
where key_id > :after order by key_id limit :limit;

-- name: key_standing
-- row: KeyValidityRow
-- remembered until: add_key, revoke_key, revoke_keys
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
  {is_view_key(key_sha256)} as is_view
from keys
where key_sha256 > 'link' and name = :name and grant_json = :grant_json and revoked_at is null and expires_at > :until
order by key_sha256 limit 1;

-- name: key_lifetime
-- row: KeyLifetime
-- Read when an API key was issued, and when it expires. Omit the keys of sign-in links, which renew themselves.
select key_id, name, created_at, expires_at from keys where key_id = :key_id and key_sha256 < 'link';

-- name: keys_expiring
-- row: KeyUsage
-- List the API keys that expire in a period, earliest first. The keys of sign-in links renew themselves. Keys of one
-- name that expire within :margin of each other were issued together, so neither replaces the other.
select k.key_id, k.name, k.created_at, k.expires_at,
  case when k.key_id in (
    select h.key_id from leases h where h.queue in (select queue from queues) and h.expires_at > :now) then 1 else 0 end as has_lease,
  coalesce(u.used_at, 0) as used_at, coalesce(n.created_at, 0) as replaced_at
from keys k left join key_uses u on u.key_id = k.key_id
  left join (
    select name, max(created_at) as created_at, max(expires_at) as expires_at from keys
    where revoked_at is null group by name) n on n.name = k.name and n.expires_at > k.expires_at + :margin
where k.revoked_at is null and k.expires_at > :after and k.expires_at <= :until and k.key_sha256 < 'link'
order by k.expires_at, k.key_id;

-- name: event_before_latest
-- row: Scalar
-- The time of the event before the latest :count events.
select e.at as value from events e where e.seq <= (select max(seq) from events) - :count order by e.seq desc limit 1;

-- name: last_events_of_keys
-- row: KeyEvent
-- When each API key in a JSON array last appears in the latest :count events.
select e.key_id, max(e.at) as at from events e
where e.seq > (select max(seq) from events) - :count and e.key_id in (select value from json_each(:key_ids))
group by e.key_id;

-- name: note_key_use
-- Record that a worker uses an API key.
insert into key_uses (key_id, used_at) values (:key_id, :now)
on conflict (key_id) do update set used_at = excluded.used_at;

-- name: workspace_named
-- row: WorkspaceRow
-- remembered until: define_workspace
-- Find a workspace by id.
select * from workspaces where workspace_id = :workspace_id;

-- name: unstored_ui_session
-- row: UiSessionRow
-- Describe a session of an API key, as if it were stored.
select key_id, name, grant_json, created_at, expires_at, revoked_at, {is_view_key(key_sha256)} as is_view,
  key_sha256, :cookie_sha256::text as cookie_sha256, :prefix_sha256::text as prefix_sha256
from keys where key_id = :key_id;

-- name: ui_sessions_hashed
-- row: UiSessionRow
-- Find the unexpired sessions whose cookies have the hashes in a JSON array.
select k.key_id, k.name, k.grant_json, k.created_at, k.expires_at, k.revoked_at,
  {is_view_key(k.key_sha256)} as is_view, k.key_sha256, s.cookie_sha256, s.prefix_sha256
from ui_sessions s join keys k on k.key_id = s.key_id
where s.cookie_sha256 in (select value from json_each(:hashes)) and s.expires_at > :now;

-- name: ui_sessions_of_key
-- row: SessionHash
-- List the sessions of an API key, newest first.
select cookie_sha256 from ui_sessions where key_id = :key_id order by expires_at desc;

-- name: add_ui_session
-- Store the hashes of a session's secrets.
insert into ui_sessions (cookie_sha256, prefix_sha256, key_id, expires_at)
values (:cookie_sha256, :prefix_sha256, :key_id, :expires_at);

-- name: delete_ui_session
-- End a session.
delete from ui_sessions where cookie_sha256 = :cookie_sha256;

-- name: delete_expiring_ui_sessions
-- Delete the sessions that expire by a time.
delete from ui_sessions where expires_at <= :until;
