-- name: store_file
-- row: OptionalText
-- The path of the SQLite file, which other engines do not have.
select file as value from pragma_database_list where name = 'main';

-- name: records_to_erase
-- row: VersionToErase
-- The first versions of the records in a range of keys.
select key, version, octet_length(value) as size, '' as sha256 from records
where store = :store and key >= :first and key < :beyond order by key, version limit :limit;

-- name: count_records_to_erase
-- row: KeyTotals
-- Count the records in a range of keys, and their versions.
select count(distinct key) as keys, count(*) as versions from records
where store = :store and key >= :first and key < :beyond;

-- name: dead_end_with_task
-- row: Text
-- Find a tombstone in a range of keys whose task still exists.
select h.key as value from record_heads h cross join tasks t on t.task_id = h.key
where h.store = :store and h.key >= :first and h.key < :beyond order by h.key limit 1;

-- name: objects_to_erase
-- row: VersionToErase
-- The first versions of the objects in a range of keys.
select key, version, size, sha256 from objects
where bucket = :bucket and key >= :first and key < :beyond order by key, version limit :limit;

-- name: count_objects_to_erase
-- row: KeyTotals
-- Count the objects in a range of keys, and their versions.
select count(distinct key) as keys, count(*) as versions from objects
where bucket = :bucket and key >= :first and key < :beyond;

-- name: object_heads_to_erase
-- row: VersionToErase
-- The latest versions of objects, given a JSON array of keys.
select o.key, o.version, o.size, o.sha256
from json_each(:keys) j cross join object_heads h on h.bucket = :bucket and h.key = j.value
  cross join objects o on o.bucket = h.bucket and o.key = h.key and o.version = h.version;

-- name: blob_uses
-- row: BlobUse
-- How the given blobs (a JSON array of hashes) are used, in all and outside a range of keys.
select b.sha256, b.upload, (select count(*) from (select 1 from objects x where x.sha256 = b.sha256 limit :limit) u) as versions,
  case when b.stands_alone = 1
  or exists (select 1 from objects x where x.sha256 = b.sha256 and (x.bucket, x.key) < (:bucket, :first))
  or exists (select 1 from objects x where x.sha256 = b.sha256 and (x.bucket, x.key) >= (:bucket, :beyond))
  then 1 else 0 end as is_shared
from json_each(:hashes) j cross join blobs b on b.sha256 = j.value;

-- name: shared_blobs
-- row: Text
-- The blobs of the objects in a range of keys that are also used outside it.
select b.sha256 as value from blobs b
where b.sha256 in (select sha256 from objects where bucket = :bucket and key >= :first and key < :beyond) and (b.stands_alone = 1
  or exists (select 1 from objects x where x.sha256 = b.sha256 and (x.bucket, x.key) < (:bucket, :first))
  or exists (select 1 from objects x where x.sha256 = b.sha256 and (x.bucket, x.key) >= (:bucket, :beyond)))
order by b.sha256 limit :limit;

-- name: erase_objects
-- Delete all versions of objects, given a JSON array of keys.
delete from objects where bucket = :bucket and key in (select value from json_each(:keys));

-- name: erase_object_heads
-- Delete the heads of objects, given a JSON array of keys.
delete from object_heads where bucket = :bucket and key in (select value from json_each(:keys));

-- name: erase_blobs
-- Delete blobs, given a JSON array of hashes.
delete from blobs where sha256 in texts(:hashes);

-- name: erase_chunks
-- Delete the chunks of uploads, given a JSON array of ids.
delete from chunks where upload in texts(:uploads);

-- name: objects_with_blob
-- row: Text
-- Name the objects that have a version with this content.
select distinct u.name || '/' || o.key as value from objects o cross join buckets u on u.bucket = o.bucket
where o.sha256 = :sha256 order by 1 limit :limit;

-- name: tasks_with_blob
-- row: BlobHolder
-- List the tasks that have a step blob with this content, unfinished ones first.
select t.task_id, t.state from step_blobs b cross join tasks t on t.serial = b.serial
where b.sha256 = :sha256 order by t.state, t.serial limit :limit;

-- name: release_blob
-- Let a blob be deleted with the last object version that uses it.
update blobs set stands_alone = 0 where sha256 = :sha256;

-- name: forget_sweep_key
-- Restart a sweep of retention whose position is in a range of keys.
update retention_progress set place = '' where what = :what and name = :name and place >= :first and place < :beyond;

-- name: event_window_end
-- row: Scalar
-- The last of the :events events that follow :after. There is no row if the log ends earlier.
select seq as value from events where seq > :after order by seq limit 1 offset :events - 1;

-- name: events_with_keys
-- row: EventWithKeys
-- The events of one type, in a range of the log, whose data contains a text.
select seq, data from events where seq > :after and seq <= :until and type = :type and instr(data, :text) > 0
order by seq limit :limit;

-- name: replace_event_keys
-- Replace an event's data, unless it has changed since it was read.
update events set data = :data where seq = :seq and data = :before;

-- name: queue_blockers
-- row: QueueBlockers
-- Find the tasks, schedules and undelivered inbox rows of a queue.
select (select ready + leased + waiting + done + dead + cancelled from counts where queue = :queue) as tasks,
  (select min(name) from schedules where queue = :queue) as schedule,
  (select count(*) from inbox where {is_pending_in_inbox} and payload ->> 'queue' = :name) as inbox;

-- name: count_dead_ends_of_queue
-- row: Scalar
-- Count the tombstones that name a queue.
select count(*) as value from records d
where d.store glob 'negative.knowledge' and (case when json_valid(d.value) then d.value ->> 'queue' end) = :name;

-- name: rename_queue_sweeps
-- Keep retention's totals for a queue under another name. `verify` needs the number of removed events.
update retention_progress set name = :placeholder where name = :name and what in ('tasks', 'outputs', 'transcripts', 'events');

-- name: exclude_other_transactions
-- Do nothing. SQLite has one writer, and a transaction on D1 checks its reads when it commits.
update queues set name = name where false;

-- name: retire_queue
-- Rename a queue, unless it has gained a task or a schedule.
update queues set name = :placeholder, limited = 0, has_budgets = 0
where queue = :queue and name = :name and not exists (select 1 from schedules where queue = :queue)
  and (select ready + leased + waiting + done + dead + cancelled from counts where queue = :queue) = 0;

-- name: tasks_to_erase
-- row: EndedTask
-- The given tasks (a JSON array of ids), in any state.
select serial, revision, task_id, queue, lane, state, fencing_token, created_at, updated_at, parent, children,
  dependencies, dependents, depth as generation
from tasks where task_id in texts(:task_ids);

-- name: removed_retries
-- row: Owner
-- The links between removed tasks and their retries that start at `task_ids` or end at `owners` (JSON arrays).
select task_id, owner from removed_owners where owner like 'retry %' and task_id in texts(:task_ids)
union select task_id, owner from removed_owners where owner in texts(:owners);

-- name: copies_of_tasks
-- row: Text
-- Any `limit` of each: the children, inherited children, removed descendants and reruns of some tasks.
select task_id as value from (select task_id from tasks where parent in (select value from json_each(:serials)) limit :limit) own
union select task_id from (
  select distinct (select task_id from tasks where serial = d.dependency) as task_id from task_deps d
  where d.is_child = 1 and d.dependent in (select value from json_each(:serials)) limit :limit) inherited
union select task_id from (
  select distinct task_id from removed_owners where owner in (select value from json_each(:owners)) limit :limit) removed
union select task_id from (
  select task_id from events where {is_rerun(data)} and data ->> 'rerun_of' in (select value from json_each(:task_ids))
  limit :limit) reruns;

-- name: dependents_of_erased
-- row: Dependent
-- The parents and dependents of the given tasks (a JSON array of serials).
select w.serial, t.task_id, t.state from (
  select serial, parent as dependent from tasks where serial in (select value from json_each(:serials))
  union all
  select dependency, dependent from task_deps where dependency in (select value from json_each(:serials))
) w cross join tasks t on t.serial = w.dependent;

-- name: removed_with_owners
-- row: Text
-- Removed tasks that have all `count` of `owners` (a JSON array), of which `first` is one.
select r.task_id as value from removed_owners r where r.owner = :first and :count = (
  select count(*) from removed_owners o where o.task_id = r.task_id and o.owner in texts(:owners))
order by r.task_id limit :limit;

-- name: erased_sizes
-- row: StepCount
-- The number of steps of the given tasks (a JSON array of serials). A kilobyte of transcript counts as one.
select t.serial, coalesce((select max(number) from steps s where s.serial = t.serial), 0)
  + coalesce((select max(position) from transcripts s where s.serial = t.serial), 0) / 1000 as steps
from tasks t where t.serial in integers(:serials);

-- name: remove_owners
-- Delete the owners of the given removed tasks (a JSON array of ids).
delete from removed_owners where task_id in texts(:task_ids);

-- name: clear_event_text
-- Clear the names of mailboxes and steps in the events of the given tasks (a JSON array of ids).
update events set data = null where {event_has_text}
  and task_id in texts(:task_ids);

-- name: remove_idle_group
-- Delete a task group, unless it has a claimable task.
delete from task_groups where lane = :lane and priority = :priority and uses = :uses and not exists (
  select 1 from tasks t where t.lane = :lane and t.uses = :uses and t.priority = :priority and t.state = 0
    and t.due is null and t.uses is not null);

-- name: remove_idle_usage
-- Delete the usage row of a resource, unless a group waits for it.
delete from limit_states where queue = :queue and resource = :resource and kind = '' and not exists (
  select 1 from task_groups g where g.queue = :queue and g.held >= :resource and g.held < :resource || '+' and g.held > '');

-- name: undeliverable_tasks
-- row: InboxRow
-- The rows of the inbox that will never enter a queue.
select number, task_id, payload, key_id, created_at, action, problem, layout from inbox where action is null order by number;

-- name: alerts_of_removed_tasks
-- row: AlertRow
-- Alerts that quote a task which no longer exists. `removed` is the text that replaces a quote.
select a.* from alerts a where a.about in ('dead', 'question') and instr(a.details, :removed) = 0 and not exists (
  select 1 from tasks t where t.task_id = coalesce(a.details ->> 'task_id', a.details -> 'first' ->> 0))
limit :limit;

-- name: remove_permits_of_removed
-- Delete the permits of removed tasks that have not counted against a limit after `since`.
delete from permits where coalesce(ended_at, held_until, started_at) <= :since
  and not exists (select 1 from tasks t where t.serial = permits.serial);

-- name: remove_places_of_removed
-- Delete the places that removed tasks held in the lines for limits.
delete from places where not exists (select 1 from tasks t where t.serial = places.serial);

-- name: remove_sent_of_removed
-- Take removed tasks off their senders' lists. An upgraded store can have such rows.
delete from sent_tasks where not exists (select 1 from tasks t where t.serial = sent_tasks.serial);
