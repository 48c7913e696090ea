-- name: retention_terms
-- row: TermRow
-- Every term.
select what, name, keep_seconds, set_at from retention_terms order by what, name;

-- name: put_retention_term
-- Keep something for another time.
insert into retention_terms (what, name, keep_seconds, set_at) values (:what, :name, :keep_seconds, :now)
on conflict (what, name) do update set keep_seconds = excluded.keep_seconds, set_at = excluded.set_at;

-- name: drop_retention_term
-- Keep something for good again.
delete from retention_terms where what = :what and name = :name;

-- name: retention_progress
-- row: SweepRow
-- How far every removal has come.
select what, name, place, look_at, begun_at, removed from retention_progress order by what, name;

-- name: put_retention_progress
-- How far a removal has come, and how many things more it has removed.
insert into retention_progress (what, name, place, look_at, begun_at, removed)
values (:what, :name, :place, :look_at, :begun_at, :removed)
on conflict (what, name) do update set place = excluded.place, look_at = excluded.look_at,
  begun_at = excluded.begun_at, removed = retention_progress.removed + excluded.removed;

-- name: restart_retention
-- Let every removal begin with the oldest now.
update retention_progress set look_at = 0, begun_at = 0;

-- name: ended_tasks
-- row: EndedTask
-- A page of a queue's tasks that have ended, oldest first. Each lane gives as many as the page has room for.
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

-- name: family_to_remove
-- row: EndedTask
-- The descendants of a task, the youngest generation first, up to a number.
with recursive family (serial, generation) as (
  select serial, 1 from tasks where parent = :serial
  union all select t.serial, f.generation + 1 from family f cross join tasks t on t.parent = f.serial
)
select t.serial, t.revision, t.task_id, t.queue, t.lane, t.state, t.fencing_token, t.created_at, t.updated_at,
  t.parent,
  t.children, t.dependencies, t.dependents, f.generation
from family f cross join tasks t on t.serial = f.serial order by f.generation desc, t.serial limit :limit;

-- name: family_to_keep
-- row: Scalar
-- How many descendants of a task are to be kept: `cutoffs` is a JSON array of pairs, a queue and the instant before
-- which its tasks may go.
with recursive family (serial, generation) as (
  select serial, 1 from tasks where parent = :serial
  union all select t.serial, f.generation + 1 from family f cross join tasks t on t.parent = f.serial
)
select count(*) as value from family f cross join tasks t on t.serial = f.serial
where not exists (select 1 from json_each(:cutoffs) c where c.value ->> 0 = t.queue
  and c.value ->> 1 >= t.updated_at);

-- name: tasks_referenced
-- row: Scalar
-- Those of some ended tasks (a JSON array of serials) that cannot go yet: an alert about them is open, a claim of a
-- workspace proves them, they stand for a unique key, or the next numbers follow from theirs.
select c.serial as value from json_each(:serials) j cross join claims c on c.serial = j.value
union select u.serial from json_each(:serials) j cross join unique_keys u on u.serial = j.value
  cross join tasks t on t.serial = u.serial and t.updated_at + u.after_end > :now
union select m.serial from alerts a cross join alert_tasks m on m.alert_id = a.alert_id
  where a.closed_at is null and m.serial in (select value from json_each(:serials))
union select max(serial) from tasks
union select serial from results where result = (select max(result) from results);

-- name: still_waiting
-- row: Waiting
-- The parents and dependents of some tasks (a JSON array of serials) that are unfinished, or failed and not requeued.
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
-- The results of some tasks (a JSON array of serials), oldest first, without their outputs.
select r.result, r.serial, r.idempotency_key, r.fencing_token, r.state, r.sha256, r.submitted_at,
  case when r.output = '' then 1 else 0 end as is_empty
from json_each(:serials) j cross join results r on r.serial = j.value order by r.result;

-- name: belongings_of_tasks
-- row: Belongings
-- How many rows of each table belong to some tasks (a JSON array of serials).
select (select count(*) from json_each(:serials) j cross join briefs b on b.serial = j.value) as briefs,
  (select count(*) from json_each(:serials) j cross join results b on b.serial = j.value) as results,
  (select count(*) from json_each(:serials) j cross join task_inputs b on b.serial = j.value) as task_inputs,
  (select count(*) from json_each(:serials) j cross join park_schemas b on b.serial = j.value) as park_schemas,
  (select count(*) from json_each(:serials) j cross join jobs b on b.serial = j.value) as jobs,
  (select count(*) from json_each(:serials) j cross join notes b on b.serial = j.value) as notes,
  (select count(*) from json_each(:serials) j cross join questions b on b.serial = j.value) as questions,
  (select count(*) from json_each(:serials) j cross join progress b on b.serial = j.value) as progress,
  (select count(*) from json_each(:serials) j cross join alert_tasks b on b.serial = j.value) as alert_tasks,
  (select count(*) from json_each(:serials) j cross join unique_keys b on b.serial = j.value) as unique_keys,
  (select count(*) from json_each(:serials) j cross join task_edits b on b.serial = j.value) as task_edits,
  (select count(*) from json_each(:serials) j cross join task_keys b on b.serial = j.value) as task_keys,
  (select count(*) from json_each(:serials) j cross join missing_inputs b on b.serial = j.value) as missing_inputs,
  (select count(*) from json_each(:serials) j cross join task_deps b on b.dependency = j.value) as dependents,
  (select count(*) from json_each(:serials) j cross join task_deps b on b.dependent = j.value
   where b.dependency not in (select value from json_each(:serials))) as dependencies;

-- name: remove_briefs
-- Those of removed tasks: a JSON array of serials.
delete from briefs where serial in (select value from json_each(:serials));

-- name: remove_results
-- Those of removed tasks: a JSON array of serials.
delete from results where serial in (select value from json_each(:serials));

-- name: remove_task_inputs
-- Those of removed tasks: a JSON array of serials.
delete from task_inputs where serial in (select value from json_each(:serials));

-- name: remove_park_schemas
-- Those of removed tasks: a JSON array of serials.
delete from park_schemas where serial in (select value from json_each(:serials));

-- name: remove_jobs
-- Those of removed tasks: a JSON array of serials.
delete from jobs where serial in (select value from json_each(:serials));

-- name: remove_notes
-- Those of removed tasks: a JSON array of serials.
delete from notes where serial in (select value from json_each(:serials));

-- name: remove_questions
-- Those of removed tasks: a JSON array of serials.
delete from questions where serial in (select value from json_each(:serials));

-- name: remove_progress
-- Those of removed tasks: a JSON array of serials.
delete from progress where serial in (select value from json_each(:serials));

-- name: remove_alert_tasks
-- Those of removed tasks: a JSON array of serials.
delete from alert_tasks where serial in (select value from json_each(:serials));

-- name: remove_unique_keys
-- Those of removed tasks: a JSON array of serials.
delete from unique_keys where serial in (select value from json_each(:serials));

-- name: remove_task_edits
-- Those of removed tasks: a JSON array of serials.
delete from task_edits where serial in (select value from json_each(:serials));

-- name: remove_task_keys
-- Those of removed tasks: a JSON array of serials.
delete from task_keys where serial in (select value from json_each(:serials));

-- name: remove_missing_inputs
-- Those of removed tasks: a JSON array of serials.
delete from missing_inputs where serial in (select value from json_each(:serials));

-- name: remove_dependents
-- What depended on removed tasks (a JSON array of serials) does so no more.
delete from task_deps where dependency in (select value from json_each(:serials));

-- name: remove_dependencies
-- Removed tasks depend on nothing.
delete from task_deps where dependent in (select value from json_each(:serials));

-- name: neighbours_of_removed
-- row: Neighbour
-- The tasks that stay beside some that go (a JSON array of serials), and what each of them loses.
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
-- A task that stays, without those beside it that go.
update tasks set children = children - :children, dependencies = dependencies - :dependencies,
  dependents = dependents - :dependents, revision = revision + 1
where serial = :serial;

-- name: relink_successor
-- A task whose predecessor goes now follows the one before that, or none.
update tasks set requeued_from = :requeued_from where serial = :serial;

-- name: note_missing_input
-- A task has lost a child or dependency. The update only makes a second loss count as a change.
insert into missing_inputs (serial) values (:serial) on conflict (serial) do update set serial = excluded.serial;

-- name: remove_task
-- A task that goes, if nobody has changed it since it was read.
delete from tasks where serial = :serial and revision = :revision;

-- name: keep_removed_task
-- What stays of a removed task: one of its results, or its end. Id and hash are in hex.
insert into removed_tasks (leaf, task, lane, fencing_token, state, at, sha256, removed_on, has_own_key)
values (:leaf, unhex(:task), :lane, :fencing_token, :state, :at, unhex(:sha256), :removed_on, :has_own_key);

-- name: keep_removed_key
-- An idempotency key of a removed task's result, in hex.
insert into removed_keys (key, leaf) values (unhex(:key), :leaf);

-- name: date_removed_task
-- The day on which a task went whose outputs went before.
update removed_tasks set removed_on = :day where task = unhex(:task);

-- name: costs_to_keep
-- row: CostRow
-- What the model jobs of some tasks (a JSON array of serials) have cost, by day, queue, worker and model.
select j.created_at / 86400000000 as day, t.queue, coalesce(j.worker,
    (select r.worker from results r where r.serial = j.serial and r.fencing_token = j.fencing_token limit 1), '')
      as worker,
  j.model, count(*) as jobs, sum(case when j.cost_usd is null then 1 else 0 end) as unpriced,
  coalesce(sum(j.cost_usd), 0.0) as cost_usd
from json_each(:serials) s cross join jobs j on j.serial = s.value cross join tasks t on t.serial = j.serial
group by 1, 2, 3, 4 order by 1, 2, 3, 4;

-- name: keep_removed_cost
-- Add what removed model jobs have cost to their day.
insert into removed_costs (day, queue, worker, model, jobs, unpriced, cost_usd)
values (:day, :queue, :worker, :model, :jobs, :unpriced, :cost_usd)
on conflict (day, queue, worker, model) do update set jobs = removed_costs.jobs + excluded.jobs,
  unpriced = removed_costs.unpriced + excluded.unpriced, cost_usd = removed_costs.cost_usd + excluded.cost_usd;

-- name: empty_results
-- Results (a JSON array of numbers) without their outputs and errors. No output is an empty text otherwise.
update results set output = '', error = null where result in (select value from json_each(:results));

-- name: receipt_log
-- row: ReceiptLog
-- The signed tree.
select size, peaks, secret from receipt_log where log = 1;

-- name: begin_receipt_log
-- A signed tree without a leaf.
insert into receipt_log (log, size, peaks, secret) values (1, 0, :peaks, :secret);

-- name: move_receipt_log
-- The tree with more leaves, if nobody was quicker.
update receipt_log set size = :size, peaks = :peaks where log = 1 and size = :before;

-- name: add_receipt_node
-- A subtree that is full.
insert into receipt_nodes (level, place, hash) values (:level, :place, :hash);

-- name: receipt_nodes
-- row: NodeRow
-- Subtrees of one level, from a place on and before another.
select level, place, hash from receipt_nodes where level = :level and place >= :first and place < :until
  order by place;

-- name: receipt_leaves
-- row: LeafRow
-- Leaves from a place on and before another.
select leaf, task, fencing_token, state, at, sha256 from removed_tasks
where leaf >= :first and leaf < :until order by leaf;

-- name: old_events
-- row: OldEvent
-- A page of the log, as far as removal asks.
select seq, at, type, queue from events where seq > :after order by seq limit :limit;

-- name: remove_events
-- Lines of the log that go: a JSON array of numbers.
delete from events where seq in (select value from json_each(:seqs));

-- name: feeds_by_age
-- row: OldFeed
-- A page of the feeds, and when the oldest item of each was published.
select f.feed, f.name, f.head, (select i.published_at from feed_items i where i.feed = f.feed
  order by i.cursor limit 1)
  as oldest_at
from feeds f where f.feed > :after order by f.feed limit :limit;

-- name: old_items
-- row: Scalar
-- The cursors of a feed's oldest items that were published up to an instant, but for the last item of all.
select i.cursor as value from (
  select cursor, published_at from feed_items where feed = :feed and cursor < (select max(cursor)
    from feed_items where feed = :feed)
  order by cursor limit :limit) i
where i.published_at <= :until order by i.cursor;

-- name: remove_items
-- A feed's items up to a cursor.
delete from feed_items where feed = :feed and cursor <= :cursor;

-- name: replaced_records
-- row: Replaced
-- For a page of the records of a store: the oldest version that is there, and the latest one that is older than an
-- instant. What is older than that one was replaced before the instant. Of many versions the oldest 500 are looked
-- at.
select h.key, (select min(o.version) from records o where o.store = h.store and o.key = h.key) as oldest, (
  select max(v.version) from (
    select r.version, r.created_at from records r where r.store = h.store and r.key = h.key
    order by r.version limit 500) v
  where v.created_at <= :until) as latest
from record_heads h where h.store = :store and h.key > :after order by h.key limit :limit;

-- name: remove_record_versions
-- The versions of a record before one.
delete from records where store = :store and key = :key and version < :version;

-- name: replaced_objects
-- row: Replaced
-- For a page of the objects of a bucket: the oldest version that is there, and the latest one that is older than an
-- instant. What is older than that one was replaced before the instant. Of many versions the oldest 500 are looked
-- at.
select h.key, (select min(o.version) from objects o where o.bucket = h.bucket and o.key = h.key) as oldest, (
  select max(v.version) from (
    select r.version, r.created_at from objects r where r.bucket = h.bucket and r.key = h.key
    order by r.version limit 500) v
  where v.created_at <= :until) as latest
from object_heads h where h.bucket = :bucket and h.key > :after order by h.key limit :limit;

-- name: remove_object_versions
-- The versions of an object before one.
delete from objects where bucket = :bucket and key = :key and version < :version;

-- name: blobs_of_versions_only
-- row: BlobLeft
-- Bytes that only the versions of an object before one have, and that were never stored as a blob of their own.
select distinct b.sha256, b.upload from objects o cross join blobs b on b.sha256 = o.sha256 and b.stands_alone = 0
where o.bucket = :bucket and o.key = :key and o.version < :version and not exists (
  select 1 from objects x where x.sha256 = o.sha256
    and (x.bucket <> o.bucket or x.key <> o.key or x.version >= :version));

-- name: remove_blob
-- A blob whose bytes are left to the sweep.
delete from blobs where sha256 = :sha256 and stands_alone = 0;

-- name: count_ended_tasks
-- row: Expiring
-- How many tasks of a queue ended up to an instant, and when the first of them did.
select count(*) as number, min(t.updated_at) as oldest_at
from lanes a cross join json_each('[3,4,5]') s cross join tasks t on t.lane = a.lane and t.state = s.value
where a.queue = :queue and t.updated_at <= :until;

-- name: count_old_outputs
-- row: Expiring
-- How many outputs a queue has of tasks that ended up to an instant, and when the first was handed in.
select count(*) as number, min(r.submitted_at) as oldest_at
from lanes a cross join json_each('[3,4,5]') s cross join tasks t on t.lane = a.lane and t.state = s.value
  cross join results r on r.serial = t.serial and r.output <> ''
where a.queue = :queue and t.updated_at <= :until;

-- name: count_old_events
-- row: Expiring
-- How many lines of the log before a number are about a queue (0: about none), and when the first was written.
select count(*) as number, min(at) as oldest_at from events
where seq < :before and at <= :until and coalesce(queue, 0) = :queue and type <> :restored;

-- name: count_old_items
-- row: Expiring
-- How many items of a feed were published up to an instant, but for its last, and when the first was.
select count(*) as number, min(i.published_at) as oldest_at from feed_items i cross join feeds f on f.feed = i.feed
where i.feed = :feed and i.cursor < f.head and i.published_at <= :until;

-- name: count_replaced_records
-- row: Expiring
-- How many versions of a store's records were replaced up to an instant, and when the first was.
select count(*) as number, min(n.created_at) as oldest_at
from records o cross join records n on n.store = o.store and n.key = o.key and n.version = o.version + 1
where o.store = :store and n.created_at <= :until;

-- name: count_replaced_objects
-- row: Expiring
-- How many versions of a bucket's objects were replaced up to an instant, and when the first was.
select count(*) as number, min(n.created_at) as oldest_at
from objects o cross join objects n on n.bucket = o.bucket and n.key = o.key and n.version = o.version + 1
where o.bucket = :bucket and n.created_at <= :until;
