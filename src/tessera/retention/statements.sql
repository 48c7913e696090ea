-- name: retention_terms
-- row: TermRow
-- All retention periods.
select what, name, keep_seconds, set_at from retention_terms order by what, name;

-- name: put_retention_term
-- Set or change a retention period.
insert into retention_terms (what, name, keep_seconds, set_at) values (:what, :name, :keep_seconds, :now)
on conflict (what, name) do update set keep_seconds = excluded.keep_seconds, set_at = excluded.set_at;

-- name: drop_retention_term
-- Delete a retention period, so that the data is kept forever.
delete from retention_terms where what = :what and name = :name;

-- name: retention_progress
-- row: SweepRow
-- The progress of every sweep.
select what, name, place, look_at, begun_at, removed from retention_progress order by what, name;

-- name: put_retention_progress
-- Save a sweep's position and add to its count of removed items.
insert into retention_progress (what, name, place, look_at, begun_at, removed)
values (:what, :name, :place, :look_at, :begun_at, :removed)
on conflict (what, name) do update set place = excluded.place, look_at = excluded.look_at,
  begun_at = excluded.begun_at, removed = retention_progress.removed + excluded.removed;

-- name: restart_retention
-- Make every sweep due now and restart it from the oldest data.
update retention_progress set look_at = 0, begun_at = 0;

-- name: ended_tasks
-- row: EndedTask
-- A page of a queue's finished tasks, oldest first. Each lane contributes at most one page of candidates.
select t.serial, t.revision, t.task_id, t.queue, t.lane, t.state, t.fencing_token, t.created_at, t.updated_at,
  t.parent,
  t.children, t.dependencies, t.dependents, 0 as generation
from tasks t where t.serial in (
  select i.value from lanes a cross join json_each('[3,4,5]') s cross join json_each((
    select json_group_array(y.serial) from (
      select serial from tasks where lane = a.lane and state = s.value and serial > :after
      order by serial limit :limit) y)) i
  where a.queue = :queue)
order by t.serial limit :limit;

-- name: children_to_remove
-- row: EndedTask
-- Any :limit children of a task.
select t.serial, t.revision, t.task_id, t.queue, t.lane, t.state, t.fencing_token, t.created_at, t.updated_at,
  t.parent,
  t.children, t.dependencies, t.dependents, cast(:generation as integer) as generation
from tasks t where t.parent = :serial limit :limit;

-- name: family_to_keep
-- row: Scalar
-- The number of a task's descendants that have not expired. :cutoffs is a JSON array of [queue, time up to
-- which its tasks have expired].
with recursive family (serial, generation) as (
  select serial, 1 from tasks where parent = :serial
  union all select t.serial, f.generation + 1 from family f cross join tasks t on t.parent = f.serial
)
select count(*) as value from family f cross join tasks t on t.serial = f.serial
where not exists (select 1 from json_rows(:cutoffs) c where (c.value ->> 0)::bigint = t.queue
  and (c.value ->> 1)::bigint >= t.updated_at);

-- name: tasks_referenced
-- row: Scalar
-- The given finished tasks (a JSON array of serials) that cannot be removed yet: they have an open alert,
-- back a workspace claim or hold a unique key.
select c.serial as value from json_each(:serials) j cross join claims c on c.serial = j.value::bigint
union select u.serial from json_each(:serials) j cross join unique_keys u on u.serial = j.value::bigint
  cross join tasks t on t.serial = u.serial and t.updated_at + u.after_end > :now
union select m.serial from alerts a cross join alert_tasks m on m.alert_id = a.alert_id
  where a.closed_at is null and m.serial in integers(:serials);

-- name: still_waiting
-- row: WaiterRow
-- The parents and dependents of the given tasks (a JSON array of serials) that are unfinished, or failed and
-- not requeued.
select w.serial, t.queue, t.state, t.cancel_reason is not null as is_dismissed,
  max(t.updated_at) as updated_at
from (
  select c.serial, c.parent as waiter from json_each(:serials) j cross join tasks c on c.serial = j.value
  union all
  select d.dependency, d.dependent from json_each(:serials) j cross join task_deps d on d.dependency = j.value
) w cross join tasks t on t.serial = w.waiter
where t.state <> 3
  and not exists (select 1 from tasks r where r.requeued_from = t.serial and r.requeued_from is not null and r.state <> 5)
group by 1, 2, 3, 4;

-- name: results_to_remove
-- row: KeptResult
-- The results of the given tasks (a JSON array of serials), oldest first, without their outputs.
select r.result, r.serial, r.idempotency_key, r.fencing_token, r.state, r.sha256, r.submitted_at,
  case when r.output = '' then 1 else 0 end as is_empty
from json_each(:serials) j cross join results r on r.serial = j.value::bigint order by r.result;

-- name: step_counts
-- row: StepCount
-- The number of steps of each of the given tasks (a JSON array of serials).
select j.value::bigint as serial, coalesce((select max(number) from steps s where s.serial = j.value::bigint), 0) as steps
from json_each(:serials) j;

-- name: uploads_of_removed
-- row: Text
-- The uploads that hold the blobs used by the steps of the given tasks (a JSON array of serials) and of no other task.
select distinct b.upload as value from json_each(:serials) j cross join step_blobs b on b.serial = j.value::bigint
where b.is_used = 1 and b.upload is not null and not exists (
  select 1 from step_blobs o where o.upload = b.upload and not (o.serial in integers(:serials)))
order by 1;

-- name: neighbours_of_removed
-- row: Neighbour
-- The surviving relatives of the given tasks (a JSON array of serials), and how many links each loses.
select n.serial, sum(n.children) as children, sum(n.dependencies) as dependencies, sum(n.dependents) as dependents,
  max(n.is_orphaned) as is_orphaned,
  (select count(*) from tasks t where t.serial = n.serial and (t.state > 3 or t.requeued_from is not null)) as may_rerun
from (
  select t.parent as serial, 1 as children, 0 as dependencies, 0 as dependents, 0 as is_orphaned
  from json_each(:serials) j cross join tasks t on t.serial = j.value where +t.parent is not null
  union all
  select d.dependent, d.is_child, 1 - d.is_child, 0, 0
  from json_each(:serials) j cross join task_deps d on d.dependency = j.value
  union all
  select d.dependency, 0, 0, 1, 0 from json_each(:serials) j cross join task_deps d on d.dependent = j.value
  union all
  select t.serial, 0, 0, 0, 1 from json_each(:serials) j cross join tasks t on t.requeued_from = j.value
) n where n.serial not in (select value from json_each(:serials)) group by n.serial order by n.serial;

-- name: unlink_task
-- Subtract removed relatives from a surviving task's counts.
update tasks set children = children - :children, dependencies = dependencies - :dependencies,
  dependents = dependents - :dependents, revision = revision + 1
where serial = :serial;

-- name: relink_successor
-- Point a task whose predecessor is removed at the previous surviving one, or at none.
update tasks set requeued_from = :requeued_from where serial = :serial;

-- name: note_missing_input
-- Mark a task as missing a child or dependency. The no-op update makes a repeat count as a changed row.
insert into missing_inputs (serial) values (:serial) on conflict (serial) do update set serial = excluded.serial;

-- name: remove_task
-- Delete a task, unless it has changed since it was read.
delete from tasks where serial = :serial and revision = :revision;

-- name: keep_removed_task
-- Insert a leaf for a removed task's result or final state. The id and hash are given in hex.
insert into removed_tasks (leaf, task, lane, fencing_token, state, at, sha256, removed_on, has_own_key)
values (:leaf, unhex(:task), :lane, :fencing_token, :state, :at, unhex(:sha256), :removed_on, :has_own_key);

-- name: keep_removed_key
-- Insert the hashed idempotency key of a removed task's result, given in hex.
insert into removed_keys (key, leaf) values (unhex(:key), :leaf);

-- name: date_removed_task
-- Update the removal day of a task whose outputs were removed earlier.
update removed_tasks set removed_on = :day where task = unhex(:task);

-- name: costs_to_keep
-- row: CostRow
-- The cost of the given tasks' model jobs (a JSON array of serials), by day, queue, worker, model and labels.
select j.created_at / 86400000000 as day, t.queue, coalesce(j.worker,
    (select r.worker from results r where r.serial = j.serial and r.fencing_token = j.fencing_token limit 1), '')
      as worker,
  j.model, count(*) as jobs, sum(case when j.cost_usd is null then 1 else 0 end) as unpriced,
  coalesce(sum(j.cost_usd), 0.0) as cost_usd, coalesce(t.labels, '') as labels
from json_each(:serials) s cross join jobs j on j.serial = s.value::bigint cross join tasks t on t.serial = j.serial
group by 1, 2, 3, 4, 8 order by 1, 2, 3, 4, 8;

-- name: keep_removed_cost
-- Add the cost of removed model jobs to the daily totals.
insert into removed_costs (day, queue, worker, model, jobs, unpriced, cost_usd)
values (:day, :queue, :worker, :model, :jobs, :unpriced, :cost_usd)
on conflict (day, queue, worker, model) do update set jobs = removed_costs.jobs + excluded.jobs,
  unpriced = removed_costs.unpriced + excluded.unpriced, cost_usd = removed_costs.cost_usd + excluded.cost_usd;

-- name: keep_removed_label_cost
-- Add the cost of removed model jobs to the daily totals of their labels.
insert into removed_label_costs (day, queue, worker, model, jobs, unpriced, cost_usd, labels)
values (:day, :queue, :worker, :model, :jobs, :unpriced, :cost_usd, :labels)
on conflict (day, queue, worker, model, labels) do update set jobs = removed_label_costs.jobs + excluded.jobs,
  unpriced = removed_label_costs.unpriced + excluded.unpriced, cost_usd = removed_label_costs.cost_usd + excluded.cost_usd;

-- name: empty_results
-- Clear the outputs and errors of the given results (a JSON array of numbers). A real output is never empty.
update results set output = '', error = null where result in integers(:results);

-- name: with_round_outputs
-- row: Scalar
-- The given coding tasks (a JSON array of serials) that have an agent's output in one of their rounds.
-- A failure that was neither retried nor dismissed is left out, because its retry lands that output.
select distinct r.serial as value
from json_each(:serials) j cross join code_rounds r on r.serial = j.value::bigint cross join tasks t on t.serial = r.serial
where r.output is not null
  and (t.state + 0 <> 4 or t.cancel_reason is not null or exists (select 1 from tasks s where s.requeued_from = t.serial));

-- name: empty_code_rounds
-- Clear the agents' outputs in the rounds of the given tasks (a JSON array of serials).
update code_rounds set output = null where serial in integers(:serials);

-- name: receipt_log
-- row: ReceiptLog
-- The receipt tree's size, peaks and signing key.
select size, peaks, secret from receipt_log where log = 1;

-- name: begin_receipt_log
-- Create the empty receipt tree.
insert into receipt_log (log, size, peaks, secret) values (1, 0, :peaks, :secret);

-- name: move_receipt_log
-- Save the grown tree, unless another transaction has changed it since it was read.
update receipt_log set size = :size, peaks = :peaks where log = 1 and size = :before;

-- name: add_receipt_node
-- Insert the hash of a complete subtree.
insert into receipt_nodes (level, place, hash) values (:level, :place, :hash);

-- name: receipt_nodes
-- row: NodeRow
-- The stored subtree hashes of one level, from :first up to but excluding :until.
select level, place, hash from receipt_nodes where level = :level and place >= :first and place < :until
  order by place;

-- name: receipt_leaves
-- row: LeafRow
-- The leaves from :first up to but excluding :until.
select leaf, task, fencing_token, state, at, sha256 from removed_tasks
where leaf >= :first and leaf < :until order by leaf;

-- name: old_events
-- row: OldEvent
-- A page of events, with the fields that determine whether they are removed.
select seq, at, type, queue from events where seq > :after order by seq limit :limit;

-- name: remove_events
-- Delete the given events (a JSON array of sequence numbers).
delete from events where seq in integers(:seqs);

-- name: feeds_by_age
-- row: OldFeed
-- A page of feeds, each with the publication time of its oldest item.
select f.feed, f.name, f.head, (select i.published_at from feed_items i where i.feed = f.feed
  order by i.cursor limit 1)
  as oldest_at
from feeds f where f.feed > :after order by f.feed limit :limit;

-- name: old_items
-- row: Scalar
-- The cursors of a feed's oldest items published up to :until, excluding its latest item.
select i.cursor as value from (
  select cursor, published_at from feed_items where feed = :feed and cursor < (select max(cursor)
    from feed_items where feed = :feed)
  order by cursor limit :limit) i
where i.published_at <= :until order by i.cursor;

-- name: remove_items
-- Delete a feed's items up to a cursor.
delete from feed_items where feed = :feed and cursor <= :cursor;

-- name: replaced_records
-- row: VersionRange
-- For each record in a page, the oldest version and the latest one created up to :until. The versions before
-- that one had been replaced by then. Only the oldest 500 versions are examined.
select h.key, (select min(o.version) from records o where o.store = h.store and o.key = h.key) as oldest, (
  select max(v.version) from (
    select r.version, r.created_at from records r where r.store = h.store and r.key = h.key
    order by r.version limit 500) v
  where v.created_at <= :until) as latest
from record_heads h where h.store = :store and h.key > :after order by h.key limit :limit;

-- name: remove_record_versions
-- Delete the versions of a record before :version.
delete from records where store = :store and key = :key and version < :version;

-- name: replaced_objects
-- row: VersionRange
-- For each object in a page, the oldest version and the latest one created up to :until. The versions before
-- that one had been replaced by then. Only the oldest 500 versions are examined.
select h.key, (select min(o.version) from objects o where o.bucket = h.bucket and o.key = h.key) as oldest, (
  select max(v.version) from (
    select r.version, r.created_at from objects r where r.bucket = h.bucket and r.key = h.key
    order by r.version limit 500) v
  where v.created_at <= :until) as latest
from object_heads h where h.bucket = :bucket and h.key > :after order by h.key limit :limit;

-- name: remove_object_versions
-- Delete the versions of an object before :version.
delete from objects where bucket = :bucket and key = :key and version < :version;

-- name: blobs_of_versions_only
-- row: UnreferencedBlob
-- Blobs used only by an object's versions before :version, excluding standalone blobs.
select distinct b.sha256, b.upload from objects o cross join blobs b on b.sha256 = o.sha256 and b.stands_alone = 0
where o.bucket = :bucket and o.key = :key and o.version < :version and not exists (
  select 1 from objects x where x.sha256 = o.sha256
    and (x.bucket <> o.bucket or x.key <> o.key or x.version >= :version));

-- name: remove_blob
-- Delete a blob. The cleanup of abandoned uploads deletes its chunks later.
delete from blobs where sha256 = :sha256 and stands_alone = 0;

-- name: count_ended_tasks
-- row: ExpiredCount
-- The number of a queue's tasks that finished up to :until, and the earliest finish time.
select count(*) as number, min(t.updated_at) as oldest_at
from lanes a cross join json_each('[3,4,5]') s cross join tasks t on t.lane = a.lane and t.state = s.value
where a.queue = :queue and t.updated_at <= :until;

-- name: count_old_outputs
-- row: ExpiredCount
-- The number of outputs of a queue's tasks that finished up to :until, and the earliest submit time.
select count(*) as number, min(r.submitted_at) as oldest_at
from lanes a cross join json_each('[3,4,5]') s cross join tasks t on t.lane = a.lane and t.state = s.value
  cross join results r on r.serial = t.serial and r.output <> ''
where a.queue = :queue and t.updated_at <= :until;

-- name: count_old_events
-- row: ExpiredCount
-- The number of a queue's events (0: events without a queue) up to :until and below :before, and the earliest
-- time.
select count(*) as number, min(at) as oldest_at from events
where seq < :before and at <= :until and coalesce(queue, 0) = :queue and type <> :restored;

-- name: count_old_items
-- row: ExpiredCount
-- The number of a feed's items published up to :until, excluding its latest, and the earliest time.
select count(*) as number, min(i.published_at) as oldest_at from feed_items i cross join feeds f on f.feed = i.feed
where i.feed = :feed and i.cursor < f.head and i.published_at <= :until;

-- name: count_replaced_records
-- row: ExpiredCount
-- The number of record versions in a store that were replaced up to :until, and the earliest replacement
-- time.
select count(*) as number, min(n.created_at) as oldest_at
from records o cross join records n on n.store = o.store and n.key = o.key and n.version = o.version + 1
where o.store = :store and n.created_at <= :until;

-- name: count_replaced_objects
-- row: ExpiredCount
-- The number of object versions in a bucket that were replaced up to :until, and the earliest replacement
-- time.
select count(*) as number, min(n.created_at) as oldest_at
from objects o cross join objects n on n.bucket = o.bucket and n.key = o.key and n.version = o.version + 1
where o.bucket = :bucket and n.created_at <= :until;

-- name: last_task_with_transcript
-- row: Scalar
-- The serial of the newest task that has a transcript, or 0 if there is none.
select coalesce(max(serial), 0) as value from transcripts;

-- name: tasks_with_transcripts
-- row: Scalar
-- The given tasks (a JSON array of serials) that have a transcript, oldest first.
select j.value from json_each(:serials) j where exists (select 1 from transcripts b where b.serial = j.value) order by 1;

-- name: count_old_transcripts
-- row: ExpiredCount
-- The number of a queue's tasks that have a transcript and finished up to :until, and the earliest finish time.
select count(*) as number, min(t.updated_at) as oldest_at
from lanes a cross join json_each('[3,4,5]') s cross join tasks t on t.lane = a.lane and t.state = s.value
where a.queue = :queue and t.updated_at <= :until and exists (select 1 from transcripts b where b.serial = t.serial);

-- name: remove_budgets
-- Delete the budgets that only the given tasks (a JSON array of serials) count against. `rtrim` shortens a path by one id.
delete from budgets where budget in (
    with recursive removed as (select t.task_id, t.budget from json_each(:serials) j cross join tasks t on t.serial = j.value),
    paths (budget) as (
      select budget from removed
      union select {parent_budget(budget)} from paths where {is_nested_budget(budget)})
    select budget from paths
    union all select n.budget from removed r cross join budgets n on n.name = r.task_id and n.scope in ('task', 'family'))
  and not exists (
    select 1 from tasks o where o.budget >= budgets.budget and o.budget < {after_nested_budgets(budgets.budget)} and o.serial not in (select value from json_each(:serials)));

-- name: cleanup_markers
-- row: Text
-- The output of the step that names the original task, for each of the given clean-up tasks (a JSON array of serials).
select s.output as value from json_each(:serials) j cross join steps s on s.serial = j.value and s.key = 'cancelled';

-- name: with_remains
-- row: Text
-- The given tasks (a JSON array of ids) that have an event with text, or an owner.
select task_id as value from events where {event_has_text}
  and task_id in texts(:task_ids)
union select task_id from removed_owners where task_id in texts(:task_ids);

-- name: labels_and_ancestors
-- row: Owner
-- The labels and ancestors of the given tasks (a JSON array of ids), in the format of owners.py.
with recursive chain (task_id, serial, is_ancestor) as (
  select task_id, serial, 0 from tasks where task_id in texts(:task_ids)
  union all
  select c.task_id, (select t.parent from tasks t where t.serial = c.serial), 1 from chain c where c.serial is not null
)
select c.task_id, 'label ' || l.label as owner from chain c cross join task_labels l on l.serial = c.serial where c.is_ancestor = 0
union all
select c.task_id, 'ancestor ' || t.task_id from chain c cross join tasks t on t.serial = c.serial where c.is_ancestor = 1;

-- name: add_owner
-- Insert an owner of a removed task.
insert into removed_owners (task_id, owner) values (:task_id, :owner);

-- name: owners_of
-- row: Owner
-- The owners of the given removed tasks (a JSON array of ids).
select task_id, owner from removed_owners where task_id in texts(:task_ids) order by task_id, owner;

-- name: expire_unused_step_blobs
-- Expire the uploads of the given tasks (a JSON array of serials) that no step refers to.
update uploads set expires_at = :now where upload in (
  select b.upload from step_blobs b where b.is_used = 0 and b.serial in integers(:serials));

-- name: remember_last_numbers
-- Save the highest task and result numbers. Cursors hold them, and SQLite would reuse those of deleted rows.
insert into meta (name, value) values ('last_serial', (select coalesce(max(serial), 0) from tasks)),
  ('last_result', (select coalesce(max(result), 0) from results))
on conflict (name) do update set value = case when excluded.value > meta.value then excluded.value else meta.value end;
