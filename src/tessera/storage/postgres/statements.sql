-- name: session
-- row: Session
-- A unique name for this connection, the server settings that a store depends on, and where the store is.
-- It leaves the session unchanged. A store outside `public` has its own locks and channel, unless it was
-- created without the `own_locks` marker, by a version whose nodes may still be running.
with original as materialized (select current_schema()::text as schema),
path as materialized (
  select schema as original, set_config('search_path', coalesce(:path::text, current_setting('search_path')), true) as value,
    (parse_ident(substring(:path::text from '^\s*("[^"$][^"]*"|[A-Za-z_][\w$]*)\s*(?:,|$)')))[1] as wanted
  from original),
place as materialized (select *, coalesce(:schema::text, current_schema(), 'public') as schema from path),
stores as (
  select n.nspname::text as schema,
    exists (select from pg_type t where t.typname = 'own_locks' and t.typnamespace = n.oid) as own_locks
  from pg_class c join pg_namespace n on n.oid = c.relnamespace where c.relname = 'count_slots')
select pg_backend_pid() || ':' || gen_random_uuid() as name, pg_backend_pid() as process,
  current_setting('server_version_num')::bigint as version, current_setting('server_encoding') as encoding,
  p.value as search_path, quote_ident(p.schema) as schema, nullif(p.wanted, current_schema()) as missing_schema, s.schema is not null as has_store,
  (select schema from stores where schema = p.original) as default_store,
  coalesce(own.class, 1413829459) as lock_class, concat('tessera', own.class) as channel
from place p left join stores s using (schema)
left join lateral (select hashtext(p.schema) & 2147483647 as class) own on p.schema <> 'public' and s.own_locks is not false;

-- name: is_working
-- row: Scalar
-- Return 1 if the server is working for the named connection, and 0 if it is waiting for that client, or does not know it.
select count(*) as value from pg_stat_activity a
where a.wait_event_type is distinct from 'Client' and a.pid in (select l.pid from pg_locks l where l.locktype = 'advisory' and l.objsubid = 1
  and (l.classid::bigint << 32 | l.objid::bigint) = hashtextextended(:session::text, 0));

-- name: listen
-- Subscribe to the notifications of commits.
listen tessera;

-- name: unlisten
-- End the subscription to the notifications of commits.
unlisten tessera;

-- name: notify
-- Send a notice to the store's listeners.
select pg_notify(current_setting('tessera.channel'), :notice);

-- name: log_end
-- row: Scalar
-- The sequence number of the latest event. `others_here` looks for the comment.
/* tessera 1413829459 */ select coalesce(max(seq), 0) as value from events;

-- name: opening
-- row: Opening
-- Read at the start of a transaction: the database's clock (or a scripted one), the latest stored timestamp,
-- the cache generation, whether a synchronous standby is configured but not connected, and the end of the inbox
-- unless this role can only read.
select coalesce(:scripted::bigint, (extract(epoch from clock_timestamp()) * 1000000)::bigint) as now,
  greatest((select at from events order by seq desc limit 1),
           (select value from meta where name = 'last_instant'), 0) as last,
  (select generation from generation) as generation,
  case when current_setting('synchronous_standby_names') = '' then 0::bigint
  else (not exists (select from pg_stat_get_wal_senders()))::int::bigint end as unseen,
  (select number from inbox where {is_pending_in_inbox} and has_table_privilege('tasks'::regclass, 'insert')
   order by number desc limit 1) as inbox;

-- name: inbox_address
-- row: InboxAddress
-- Identify the store for an application's connection.
select current_database()::text as database, quote_ident(current_schema()) as schema, words as store_id,
  :channel::text as channel
from meta where name = 'store_id';

-- name: check_opening
-- row: Scalar
-- Choose the timestamp of an optimistic transaction, which later statements read as `server_now`. Fail if the clock
-- has gone back, the deadline has passed or the synchronous standby has disconnected.
select set_config('tessera.now', clock.now::text, true)::bigint / (clock.now < :deadline::bigint
  and clock.now >= greatest(:not_before::bigint, (select at from events order by seq desc limit 1),
                            (select value from meta where name = 'last_instant'))
  and (:unseen::bigint = 1 or current_setting('synchronous_standby_names') = ''
       or exists (select from pg_stat_get_wal_senders())))::int as value
from (select coalesce(:scripted::bigint, (extract(epoch from clock_timestamp()) * 1000000)::bigint) as now offset 0) clock;

-- name: set_server_now
-- Let prefetched queries read the time as `server_now`, before the client knows it.
select set_config('tessera.now', greatest(:not_before::bigint,
  coalesce(:scripted::bigint, (extract(epoch from clock_timestamp()) * 1000000)::bigint))::text, true);

-- name: clear_server_now
-- Make later statements use the client's timestamp again.
select set_config('tessera.now', '', true);

-- name: check_leases
-- Lock tasks, oldest first. Fail unless each is unchanged, and its lease lasts at least as long as assumed.
select 1 / (count(*) = cardinality(:serial::bigint[]))::int from (
  select from unnest(:serial::bigint[], :revision::bigint[], :fencing_token::bigint[], :claimed_at::bigint[], :expires_at::bigint[])
    v (serial, revision, fencing_token, claimed_at, expires_at)
    join tasks t on t.serial = v.serial join leases h on h.serial = v.serial
  where t.revision = v.revision and t.fencing_token = v.fencing_token and h.claimed_at = v.claimed_at and h.expires_at >= v.expires_at
  order by t.serial for no key update of t) unchanged;

-- name: keep_instant
-- Store the timestamp of a transaction that writes no event.
insert into meta (name, value) values ('last_instant', coalesce(server_now, :at))
on conflict (name) do update set value = greatest(meta.value, excluded.value);

-- name: bump_generation
-- Invalidate every connection's cache of settings, lanes and API keys.
update generation set generation = generation + 1;

-- name: leave_mark
-- Replace this writer's commit marker, which proves the commit if its response is lost, and prepare the commit:
--   1. Fail if the caches' `generation` is given and has changed.
--   2. Turn off the statement timeout and synchronous commit. `reach_disk` syncs later, when no locks are held.
--   3. Notify the store's listeners, if there is news.
--   4. Lock the event log, if there are events, so that they become visible in sequence order.
with gone as (delete from marks where writer = :writer and number = :previous)
insert into marks (writer, number, at) values (:writer, :number, coalesce(server_now, :at))
returning 1 / (:generation::bigint is null or :generation = (select generation from generation))::int,
  set_config('statement_timeout', '0', true), set_config('synchronous_commit', 'off', true),
  case when :news::text is not null then pg_notify(:channel, :news) end,
  case when :events::bigint > 0 then pg_advisory_xact_lock(1413829459, 2) end;

-- name: probe_wal
-- row: Scalar
-- Return 1 if `reached` and `reach_disk` can be used. Otherwise, return 0 or fail. Aurora does not recover from
-- the write-ahead log (WAL), so its positions prove nothing even when it reports them.
select case when exists (select from pg_settings where name = 'rds.extensions' and setting like '%aurora%') then 0
  else (pg_current_wal_flush_lsn() <= pg_current_wal_insert_lsn() and (
    select bool_and(has_function_privilege(oid, 'execute')) from pg_proc where proname = 'pg_logical_emit_message'))::int
  end::bigint as value;

-- name: reached
-- row: Reached
-- The store's version, which changes with every write, since each appends an event or rewrites `last_instant`.
-- It is durable if the whole WAL is flushed, unless a synchronous standby must also confirm it.
select concat((select xmin from events order by seq desc limit 1), ' ', (select xmin from meta where name = 'last_instant')) as version,
  (current_setting('synchronous_standby_names') = '' and pg_current_wal_insert_lsn() = pg_current_wal_flush_lsn())::int::bigint as is_durable;

-- name: reach_disk
-- row: Text
-- An empty synchronous transaction. Once it commits, all earlier commits are on disk and on the synchronous
-- standbys. Returns the store's version.
select concat((select xmin from events order by seq desc limit 1), ' ', (select xmin from meta where name = 'last_instant')) as value
from pg_logical_emit_message(true, 'tessera', '');

-- name: reached_without_wal
-- row: Reached
-- Replaces `reached` on a server that withholds the WAL functions.
select concat((select xmin from events order by seq desc limit 1), ' ', (select xmin from meta where name = 'last_instant')) as version,
  0::bigint as is_durable;

-- name: reach_disk_without_wal
-- row: Text
-- Replaces `reach_disk` on a server that withholds the WAL functions. A commit waits for the disk only if its transaction
-- wrote something, so this rewrites a marker that no other session uses.
insert into marks (writer, number, at) values ('sync:' || pg_backend_pid(), 0, (extract(epoch from clock_timestamp()) * 1000000)::bigint)
on conflict (writer, number) do update set at = excluded.at
returning concat((select xmin from events order by seq desc limit 1), ' ', (select xmin from meta where name = 'last_instant')) as value;

-- name: end_wait
-- row: Text
-- Cancel another connection's wait for a standby. Returns no row if it is doing something else, unless `even_if_busy` is 1.
select pg_cancel_backend(holder.pid)::text as value
from (select l.pid from pg_locks l where l.locktype = 'advisory' and l.objsubid = 1
  and (l.classid::bigint << 32 | l.objid::bigint) = hashtextextended(:session::text, 0)) holder
where :even_if_busy::bigint = 1 or holder.pid in (select pid from pg_stat_activity where wait_event = 'SyncRep');

-- name: find_mark
-- row: Scalar
-- The time of a commit marker, after waiting for its transaction to end. If there is none, insert one with a
-- negative time, which prevents that transaction from ever committing.
insert into marks (writer, number, at) values (:writer, :number, - :at::bigint) on conflict (writer, number) do update set at = marks.at
returning at as value;

-- name: remove_marks
-- Remove a writer's commit markers when it closes, without waiting for a standby.
delete from marks where writer = :writer returning set_config('synchronous_commit', 'local', true) as value;

-- name: sweep_marks
-- Remove the commit markers that crashed writers left more than a day ago.
delete from marks where abs(at) < (extract(epoch from clock_timestamp()) * 1000000)::bigint - 86400000000
returning set_config('synchronous_commit', 'local', true) as value;

-- name: try_lock_move
-- row: Scalar
-- Try to take the lock of `tessera migrate-store`, for the session or only for the transaction. 1 on success.
select (case when :is_local::bigint = 1 then pg_try_advisory_xact_lock(1413829459, 3)
  else pg_try_advisory_lock(1413829459, 3) end)::int::bigint as value;

-- name: others_here
-- row: Scalar
-- Count this store's other connections, except those with application name `but`. Older versions do not hold
-- the lock that `configure` takes, and are recognized by their application name. Pooled nodes are recognized by a recent poll.
select count(*) as value from pg_stat_activity a
where a.datname = current_database() and a.pid <> pg_backend_pid() and a.application_name is distinct from :but::text
  and coalesce((select bool_or(l.classid = 1413829459) from pg_locks l
    where l.pid = a.pid and l.locktype = 'advisory' and l.objid = 5 and l.granted), a.application_name like 'tessera%'
    or (a.query like '/* tessera 1413829459 */%' and a.state_change > clock_timestamp() - interval '1 second'));

-- name: other_sessions
-- row: Scalar
-- Count the database's other client sessions. Any of them may be a pooler's, with idle nodes behind it.
select count(*) as value from pg_stat_activity
where datname = current_database() and pid <> pg_backend_pid() and usesysid is not null;

-- name: end_silent
-- row: Scalar
-- Terminate the transactions of nodes that stalled or were cut off. Before PostgreSQL 17, no server timeout
-- covers a pipeline, so their locks would never be released.
select count(pg_terminate_backend(a.pid)) as value from pg_stat_activity a
where a.datname = current_database() and a.usename = current_user
  and a.pid <> pg_backend_pid() and a.state = 'active' and a.wait_event = 'ClientRead' and a.xact_start is not null
  and clock_timestamp() - a.state_change > make_interval(secs => :seconds::bigint)
  and (a.application_name = 'tessera' or a.pid in (
    select l.pid from pg_locks l where l.locktype = 'advisory' and l.classid = 1413829459 and l.objid = 5 and l.granted));

-- name: configure
-- row: Text
-- Apply settings, given as a JSON object, to the session or only to the transaction, and make commits durable.
-- Also take two shared locks, by which others find the store's connections and this particular one.
select concat(
  (select count(set_config(key, value, :is_local::bigint = 1)) from json_each_text(:settings::json)),
  case when current_setting('synchronous_commit') = 'off' then set_config('synchronous_commit', 'on', :is_local::bigint = 1) end,
  case when :is_local::bigint = 1
  then concat(pg_advisory_xact_lock_shared(1413829459, 5), pg_advisory_xact_lock_shared(hashtextextended(:session::text, 0)))
  else concat(pg_advisory_lock_shared(1413829459, 5), pg_advisory_lock_shared(hashtextextended(:session::text, 0))) end
) as value;

-- name: expire_plans
-- Discard this session's cached plans if a table's number of pages has passed a power of eight since the last check.
-- A table that is locked exclusively cannot be measured, and must not delay the statements that do not use it.
do $$ declare sizes text; timeout text := current_setting('lock_timeout'); begin
  set local lock_timeout = 1;
  select string_agg(floor(ln(pg_relation_size(objid) / 8192 + 1) / ln(8))::text, ' ') into sizes from pg_depend
  where refclassid = 'pg_namespace'::regclass and refobjid = quote_ident(current_schema())::regnamespace
    and classid = 'pg_class'::regclass;
  if sizes is distinct from current_setting('tessera.sizes', true) then
    discard plans;
    sizes := set_config('tessera.sizes', sizes, false);
  end if;
  timeout := set_config('lock_timeout', timeout, true);
exception when lock_not_available then
  discard plans;
end $$;

-- name: begin
-- Begin a write transaction, in which each statement sees the latest committed data.
begin isolation level read committed;

-- name: commit
-- Commit the transaction.
commit;

-- name: rollback
-- Roll back the transaction.
rollback;

-- name: begin_snapshot
-- Begin a read-only transaction on one snapshot.
begin isolation level repeatable read, read only;

-- name: server
-- row: Server
-- The server's version, settings and load, for `tessera doctor`. Neon needs no `fsync`, because a commit waits for
-- its storage service, which acts as the synchronous standby `walproposer`.
select current_setting('server_version') as version,
  (current_setting('fsync') = 'on' or (current_setting('synchronous_standby_names') = 'walproposer'
    and current_setting('synchronous_commit') <> 'local'))::int::bigint as syncs,
  current_setting('max_connections')::bigint as connections_max,
  (select count(*) from pg_stat_activity where backend_type = 'client backend') as connections,
  (select coalesce(max(extract(epoch from clock_timestamp() - xact_start)), 0)::bigint from pg_stat_activity
   where datname = current_database() and pid <> pg_backend_pid()) as oldest_seconds,
  case when current_setting('synchronous_commit') not in ('off', 'local') and not exists
    (select from pg_stat_replication where coalesce(sync_state, 'sync') in ('sync', 'quorum'))
  then nullif(current_setting('synchronous_standby_names'), '') end as awaited;
