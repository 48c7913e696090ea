-- Sign-ins to the web UI (see access/sign_in.py). No cookie can be made from these hashes.
create table ui_sessions (
  cookie_sha256 text primary key,
  prefix_sha256 text not null,
  key_id text not null,
  expires_at integer not null
) strict, without rowid;
create index ui_sessions_of_key on ui_sessions (key_id, expires_at);
create index ui_sessions_expiry on ui_sessions (expires_at);

-- The progress of recent bulk changes that were started in the web UI (see monitoring/triage/ui_changes.py).
create table ui_changes (
  progress_id text primary key,
  key_id text not null,
  change_id text,
  progress_json text not null,
  is_undone integer not null,
  saved_at integer not null
) strict, without rowid;
create index ui_changes_of_key on ui_changes (key_id, progress_id);
create index ui_changes_of_change on ui_changes (change_id);
create index ui_changes_saved on ui_changes (saved_at);
