-- name: store_file
-- row: OptionalText
-- The path of the SQLite file, which other engines do not have.
select cast(null as text) as value;

-- name: object_heads_to_erase
-- row: VersionToErase
-- The latest versions of objects, given a JSON array of keys.
select o.key, o.version, o.size, o.sha256
from (select cast(:bucket as bigint), json_array_elements_text(cast(:keys as json)) offset 0) j (bucket, value)
  join object_heads h on h.bucket = j.bucket and h.key = j.value
  join objects o on o.bucket = h.bucket and o.key = h.key and o.version = h.version;

-- name: erase_objects
-- Delete all versions of objects, given a JSON array of keys.
-- `offset 0` forces one lookup per key. Otherwise a young store's plan reads the whole bucket.
delete from objects where (bucket, key) in (select cast(:bucket as bigint), json_array_elements_text(cast(:keys as json)) offset 0);

-- name: erase_object_heads
-- Delete the heads of objects, given a JSON array of keys.
-- `offset 0` forces one lookup per key. Otherwise a young store's plan reads the whole bucket.
delete from object_heads where (bucket, key) in (select cast(:bucket as bigint), json_array_elements_text(cast(:keys as json)) offset 0);

-- name: queue_blockers
-- row: QueueBlockers
-- Find the tasks, schedules and undelivered inbox rows of a queue.
select (select ready + leased + waiting + done + dead + cancelled from counts where queue = :queue) as tasks,
  (select min(name) from schedules where queue = :queue) as schedule,
  (select count(*) from inbox where {is_pending_in_inbox} and replace(payload, '\u0000', '\u0020')::json ->> 'queue' = :name) as inbox;

-- name: exclude_other_transactions
-- Wait for the transactions that may have read a queue's row, and hold back new ones until the commit. Each reads
-- `generation` to validate its caches. Others wait behind this lock, so it gives up soon.
do $$ begin set local lock_timeout = 500; lock table generation in access exclusive mode; end $$;

-- name: count_dead_ends_of_queue
-- row: Scalar
-- Count the tombstones that name a queue.
select count(*) as value from records d
where d.store = 'negative.knowledge' and substring(d.value from '"queue":"([^"]*)"') = :name;

-- name: copies_of_tasks
-- row: Text
-- Any `limit` of each: the children, inherited children, removed descendants and reruns of some tasks.
select task_id as value from (select task_id from tasks where parent = any (array(select json_array_elements_text(cast(:serials as json))::bigint)) limit :limit) own
union select task_id from (
  select distinct (select task_id from tasks where serial = d.dependency) as task_id from task_deps d
  where d.is_child = 1 and d.dependent = any (array(select json_array_elements_text(cast(:serials as json))::bigint)) limit :limit) inherited
union select task_id from (
  select distinct task_id from removed_owners where owner = any (array(select json_array_elements_text(cast(:owners as json)))) limit :limit) removed
union select task_id from (
  select task_id from events where {is_rerun(data)} and split_part(data, '"', -2) = any (array(select json_array_elements_text(cast(:task_ids as json))))
  limit :limit) reruns;

-- name: dependents_of_erased
-- row: Dependent
-- The parents and dependents of the given tasks (a JSON array of serials).
select w.serial, t.task_id, t.state from (
  select serial, parent as dependent from tasks where serial = any (array(select json_array_elements_text(cast(:serials as json))::bigint))
  union all
  select dependency, dependent from task_deps where dependency = any (array(select json_array_elements_text(cast(:serials as json))::bigint))
) w join lateral (select task_id, state from tasks where serial = w.dependent offset 0) t on true;

-- name: remove_idle_group
-- Delete a task group, unless it has a claimable task.
delete from task_groups where lane = :lane and priority = :priority and (md5(uses), uses) = (md5(:uses), :uses) and not exists (
  select 1 from tasks t where t.lane + 0 = :lane and (md5(t.uses), t.uses) = (md5(:uses), :uses) and t.priority = :priority and t.state = 0
    and t.due is null and t.uses is not null);

-- name: alerts_of_removed_tasks
-- row: AlertRow
-- Alerts that quote a task which no longer exists. `removed` is the text that replaces a quote.
select a.* from alerts a where a.about in ('dead', 'question') and instr(a.details, :removed) = 0 and not exists (
  select 1 from tasks t where t.task_id = (regexp_match(a.details, '"(task_id":|first":\[)"([^"]+)'))[2] collate "C")
limit :limit;
