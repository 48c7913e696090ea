-- name: session
-- row: Session
-- This connection's unique name, and the server settings that a store depends on.
select pg_backend_pid() || ':' || (extract(epoch from backend_start) * 1000000)::bigint as name,
  current_setting('server_version_num')::bigint as version, current_setting('synchronous_commit') as commits,
  current_setting('server_encoding') as encoding
from pg_stat_activity where pid = pg_backend_pid();

-- name: attend
-- row: Text
-- Take the shared lock that every Tessera connection holds. It identifies them whatever their application
-- name.
select pg_advisory_lock_shared(1413829459, 5)::text as value;

-- name: opening
-- row: Opening
-- Read at the start of a transaction: the database's clock (or a scripted one), the latest stored timestamp,
-- the cache generation, and whether a synchronous standby is configured but not connected.
select coalesce(:scripted::bigint, (extract(epoch from clock_timestamp()) * 1000000)::bigint) as now,
  greatest((select at from events order by seq desc limit 1),
           (select value from meta where name = 'last_instant'), 0) as last,
  (select generation from generation) as generation,
  case when current_setting('synchronous_standby_names') = '' then 0::bigint
  else (not exists (select from pg_stat_get_wal_senders()))::int::bigint end as unseen;

-- name: lock_tasks
-- row: Scalar
-- Lock tasks by id and by serial, oldest first. For tasks that may end (`ending` is 1), also lock their
-- parents and dependents.
with named as materialized (
  select n.serial, n.parent, n.dependents, j.ends
  from unnest(:task_ids::text[], :ending::smallint[]) j (task_id, ends) join tasks n on n.task_id = j.task_id collate "C"
)
select t.serial as value from tasks t where t.serial = any (array(
  select serial from named
  union
  select j.value::bigint from json_array_elements_text(:serials::json) j (value)
  union
  select parent from named where ends = 1 and parent is not null
  union
  select d.dependent from named n join task_deps d on d.dependency = n.serial where n.ends = 1 and n.dependents > 0
)) order by t.serial for no key update of t;

-- name: lock_families
-- row: Scalar
-- Lock tasks with their unfinished descendants, parents and dependents, oldest first.
with recursive family (serial) as (
  select n.serial from json_array_elements_text(:task_ids::json) j (value) join tasks n on n.task_id = j.value
  union
  select t.serial from family f join tasks t on t.parent = f.serial and t.state < 3
)
select t.serial as value from tasks t where t.serial = any (array(
  select serial from family
  union
  select n.parent from json_array_elements_text(:task_ids::json) j (value) join tasks n on n.task_id = j.value
  where n.parent is not null
  union
  select d.dependent from family f join task_deps d on d.dependency = f.serial
)) order by t.serial for no key update of t;

-- name: lock_claim_keys
-- row: Scalar
-- Serialize claims that share an idempotency key, so that a duplicate on any node waits for the first one's
-- lease.
select count(pg_advisory_xact_lock(hashtextextended(k.key, 6072341834281181))) as value
from (select value as key from json_array_elements_text(:keys::json) order by value) k;

-- name: lock_requeues
-- row: Text
-- Serialize requeues. Two that start from different members of a family would lock its tasks in opposite
-- orders.
select pg_advisory_xact_lock(1413829459, 9)::text as value;

-- name: keep_instant
-- Store the timestamp of a transaction that writes no event.
insert into meta (name, value) values ('last_instant', :at)
on conflict (name) do update set value = greatest(meta.value, excluded.value);

-- name: bump_generation
-- Invalidate every connection's cache of settings, lanes and API keys.
update generation set generation = generation + 1;

-- name: leave_mark
-- row: Text
-- Replace this writer's commit marker, which proves the commit if its response is lost. Also turn off the
-- statement timeout and synchronous commit for the commit. `reach_disk` syncs later, when no locks are held.
with gone as (delete from marks where writer = :writer and number = :number - 1)
insert into marks (writer, number, at) values (:writer, :number, :at)
returning set_config('statement_timeout', '0', true) || set_config('synchronous_commit', 'off', true) as value;

-- name: reach_disk
-- row: Reached
-- An empty synchronous transaction. Once it commits, all earlier commits are on disk and on the synchronous
-- standbys. Returns the WAL position that it covers.
select (pg_logical_emit_message(true, 'tessera', '') - '0/0')::bigint as written, 0::bigint as flushed,
  (select coalesce(bit_xor(hashtextextended(writer, number)), 0) from marks) as marks;

-- name: reached
-- row: Reached
-- The written and flushed WAL positions. With a synchronous standby, a local flush is not enough, so
-- `flushed` is 0. The hash of the commit markers then shows whether the store changed, since the WAL advances
-- regardless.
select (pg_current_wal_insert_lsn() - '0/0')::bigint as written,
  case when current_setting('synchronous_standby_names') = ''
  then (pg_current_wal_flush_lsn() - '0/0')::bigint else 0 end as flushed,
  case when current_setting('synchronous_standby_names') <> ''
  then (select coalesce(bit_xor(hashtextextended(writer, number)), 0) from marks) end as marks;

-- name: end_wait
-- row: Text
-- Cancel another connection's wait.
select pg_cancel_backend(:process::int)::text as value;

-- name: find_mark
-- row: Scalar
-- The time of a commit marker, after waiting for its transaction to end. If there is none, insert one with a
-- negative time, which prevents that transaction from ever committing.
insert into marks (writer, number, at) values (:writer, :number, - :at) on conflict (writer, number) do update set at = marks.at
returning at as value;

-- name: remove_marks
-- Remove a writer's commit markers when it closes, without waiting for a standby.
delete from marks where writer = :writer returning set_config('synchronous_commit', 'local', true) as value;

-- name: sweep_marks
-- Remove the commit markers that crashed writers left more than a day ago.
delete from marks where abs(at) < (extract(epoch from clock_timestamp()) * 1000000)::bigint - 86400000000
returning set_config('synchronous_commit', 'local', true) as value;

-- name: lock_log
-- row: Text
-- Lock the event log until this transaction ends, so that events become visible in sequence order.
select pg_advisory_xact_lock(1413829459, 2)::text as value;

-- name: others_here
-- row: Scalar
-- Count other Tessera connections, except those with application name `but`. Older versions do not take the
-- `attend` lock and are recognized by their application name.
select count(*) as value from pg_stat_activity a
where a.datname = current_database() and a.pid <> pg_backend_pid() and a.application_name <> :but::text
  and (a.application_name like 'tessera%' or a.pid in (
    select l.pid from pg_locks l where l.locktype = 'advisory' and l.classid = 1413829459 and l.objid = 5 and l.granted));

-- name: end_silent
-- row: Scalar
-- Terminate the transactions of nodes that stalled or were cut off. Before PostgreSQL 17, no server timeout
-- covers a pipeline, so their locks would never be released.
select count(pg_terminate_backend(a.pid)) as value from pg_stat_activity a
where a.datname = current_database() and a.usename = current_user
  and a.pid <> pg_backend_pid() and a.state = 'active' and a.wait_event = 'ClientRead' and a.xact_start is not null
  and clock_timestamp() - a.state_change > make_interval(secs => :seconds::bigint)
  and (a.application_name = current_setting('application_name') or a.pid in (
    select l.pid from pg_locks l where l.locktype = 'advisory' and l.classid = 1413829459 and l.objid = 5 and l.granted));

-- name: notify
-- row: Text
-- Notify the listeners on this database when the transaction commits.
select pg_notify('tessera', :news)::text as value;

-- name: configure
-- row: Text
-- Apply connection settings, given as a JSON object.
select string_agg(set_config(key, value, false), ' ') as value from json_each_text(:settings::json);

-- name: begin
-- Begin a write transaction, in which each statement sees the latest committed data.
begin;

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
-- The server's version, settings and load, for `tessera doctor`.
select current_setting('server_version') as version, (current_setting('fsync') = 'on')::int::bigint as syncs,
  current_setting('max_connections')::bigint as connections_max,
  (select count(*) from pg_stat_activity where backend_type = 'client backend') as connections,
  (select coalesce(max(extract(epoch from clock_timestamp() - xact_start)), 0)::bigint from pg_stat_activity
   where datname = current_database() and pid <> pg_backend_pid()) as oldest_seconds,
  case when current_setting('synchronous_commit') not in ('off', 'local') and not exists
    (select from pg_stat_replication where coalesce(sync_state, 'sync') in ('sync', 'quorum'))
  then nullif(current_setting('synchronous_standby_names'), '') end as awaited;
