-- An `as arrays` statement writes many rows at once. If it does not change every row, it fails by dividing by zero,
-- so the commit sent in the same message is never attempted.

-- name: save_task
-- rows: as arrays
-- Save a task's row, unless it has changed since it was read. Every transition of a single task uses this.
with changed as (
  update tasks t set state = v.state, due = v.due, not_before = v.not_before, fencing_token = v.fencing_token,
    attempts = v.attempts, failures = v.failures, parks = v.parks, children = v.children,
    pending_children = v.pending_children, pending_deps = v.pending_deps, wait_reason = v.wait_reason,
    park_reason = v.park_reason, parked_by = v.parked_by, last_error = v.last_error, cancel_reason = v.cancel_reason,
    lapse = v.lapse, app_attempts = v.app_attempts, updated_at = v.updated_at, revision = v.revision
  from unnest(:state::smallint[], :due::bigint[], :not_before::bigint[], :fencing_token::bigint[],
    :attempts::bigint[], :failures::bigint[], :parks::bigint[], :children::bigint[], :pending_children::bigint[],
    :pending_deps::bigint[], :wait_reason::smallint[], :park_reason::text[], :parked_by::text[], :last_error::text[],
    :cancel_reason::text[], :lapse::text[], :app_attempts::bigint[], :updated_at::bigint[],
    :revision::bigint[], :serial::bigint[])
    v (state, due, not_before, fencing_token, attempts, failures, parks, children, pending_children, pending_deps,
    wait_reason, park_reason, parked_by, last_error, cancel_reason, lapse, app_attempts, updated_at, revision, serial)
  where t.serial = v.serial and t.revision = v.revision - 1
  returning 1)
select 1 / (count(*) = cardinality(:serial::bigint[]))::int as all_of_them from changed;

-- name: insert_task
-- rows: as arrays
-- Insert a task. Its fencing tokens start above the store's epoch, and so above every token from before a restore.
-- Serials are assigned in the order given.
with changed as (
  insert into tasks (task_id, queue, lane, state, {TaskFacts}, created_at, updated_at, due, not_before, parent, depth,
                     dependencies, pending_deps, wait_reason, requeued_from, requirement, cancel_at, uses,
                     budget, labels, fencing_token)
  select v.task_id, v.queue, l.lane, v.state, {v.TaskFacts}, coalesce(server_now, v.now), coalesce(server_now, v.now),
    v.due, v.not_before, v.parent, v.depth,
    v.dependencies, v.pending_deps, v.wait_reason, v.requeued_from, v.requirement, v.cancel_at, v.uses, v.budget, v.labels,
    coalesce((select value from meta where name = 'epoch'), 0)
  from unnest(:task_id::text[], :queue::bigint[], :kind::text[], :effect::smallint[], :state::smallint[],
    {:TaskFacts[]}, :now::bigint[], :due::bigint[], :not_before::bigint[], :parent::bigint[], :depth::bigint[],
    :dependencies::bigint[], :pending_deps::bigint[], :wait_reason::smallint[], :requeued_from::bigint[],
    :requirement::bigint[], :cancel_at::bigint[], :uses::text[], :budget::text[], :labels::text[])
    with ordinality v (task_id, queue, kind, effect, state, {TaskFacts}, now, due, not_before, parent, depth,
    dependencies, pending_deps, wait_reason, requeued_from, requirement, cancel_at, uses, budget, labels, place)
    join lanes l on l.queue = v.queue and l.kind = v.kind collate "C" and l.effect = v.effect
  order by v.place
  returning 1)
select 1 / (count(*) = cardinality(:task_id::text[]))::int as all_of_them from changed;

-- name: insert_brief
-- rows: as arrays
-- Insert a task's brief, which is stored apart from the frequently updated task row.
with changed as (
  insert into briefs (serial, sha256, brief, traceparent, layout, title)
  select t.serial, v.sha256, v.brief, v.traceparent, v.layout, v.title
  from unnest(:sha256::text[], :brief::text[], :task_id::text[], :traceparent::text[], :layout::text[], :title::text[])
    v (sha256, brief, task_id, traceparent, layout, title)
    join tasks t on t.task_id = v.task_id collate "C"
  returning 1)
select 1 / (count(*) = cardinality(:task_id::text[]))::int as all_of_them from changed;

-- name: insert_lease
-- rows: as arrays
-- Insert the lease of a claimed task.
with changed as (
  insert into leases (serial, queue, fencing_token, worker, key_id, claim_key, claimed_at, expires_at, hard_expires_at)
  select serial, queue, fencing_token, worker, key_id, claim_key, claimed_at, expires_at, hard_expires_at
  from unnest(:serial::bigint[], :queue::bigint[], :fencing_token::bigint[], :worker::text[], :key_id::text[],
    :claim_key::text[], :claimed_at::bigint[], :expires_at::bigint[], :hard_expires_at::bigint[])
    v (serial, queue, fencing_token, worker, key_id, claim_key, claimed_at, expires_at, hard_expires_at)
  returning 1)
select 1 / (count(*) = cardinality(:serial::bigint[]))::int as all_of_them from changed;

-- name: end_lease
-- rows: as arrays
-- Delete a lease, unless it was extended since it was read.
with changed as (
  delete from leases h
  using unnest(:serial::bigint[], :fencing_token::bigint[], :expires_at::bigint[])
    v (serial, fencing_token, expires_at)
  where h.serial = v.serial and h.fencing_token = v.fencing_token and h.expires_at = v.expires_at
  returning 1)
select 1 / (count(*) = cardinality(:serial::bigint[]))::int as all_of_them from changed;

-- name: insert_result
-- rows: as arrays
-- Insert a result. It is numbered above the store's epoch, and so above every result from before a restore.
with changed as (
  insert into results (idempotency_key, serial, fencing_token, worker, ok, output, error, sha256, submitted_at, state)
  select idempotency_key, serial, fencing_token, worker, ok, output, error, sha256, submitted_at, state
  from unnest(:idempotency_key::text[], :serial::bigint[], :fencing_token::bigint[], :worker::text[], :ok::smallint[],
    :output::text[], :error::text[], :sha256::text[], :submitted_at::bigint[], :state::smallint[])
    v (idempotency_key, serial, fencing_token, worker, ok, output, error, sha256, submitted_at, state)
  returning 1)
select 1 / (count(*) = cardinality(:serial::bigint[]))::int as all_of_them from changed;

-- name: append_event
-- rows: as arrays
-- Append events with consecutive sequence numbers and times that never decrease. The event log is locked.
insert into events (seq, at, type, queue, task_id, worker, fencing_token, key_id, data)
select coalesce(last.seq, 0) + v.place, greatest(v.at, server_now, last.at), v.type, v.queue, v.task_id, v.worker,
  v.fencing_token, v.key_id, v.data
from unnest(:at::bigint[], :type::smallint[], :queue::bigint[], :task_id::text[], :worker::text[],
  :fencing_token::bigint[], :key_id::text[], :data::text[])
  with ordinality v (at, type, queue, task_id, worker, fencing_token, key_id, data, place)
  left join (select seq, at from events order by seq desc limit 1) last on true
order by v.place;

-- name: extend_lease
-- rows: as arrays
-- Extend a lease, if its fencing token is still current.
with changed as (
  update leases h set expires_at = v.expires_at
  from unnest(:expires_at::bigint[], :serial::bigint[], :fencing_token::bigint[]) v (expires_at, serial, fencing_token)
  where h.serial = v.serial and h.fencing_token = v.fencing_token
  returning 1)
select 1 / (count(*) = cardinality(:serial::bigint[]))::int as all_of_them from changed;

-- name: jobs_running
-- row: RunningJobs
-- Count the running jobs of each task in `serials` (a JSON array).
select j.serial, count(*) as jobs from jobs j
where j.serial = any (array(select json_array_elements_text(cast(:serials as json))::bigint))
  and j.status in ('queued', 'in_progress') group by j.serial order by j.serial;

-- name: lapsed_in_queue
-- row: TaskRow
-- List a queue's tasks with expired leases, earliest first. Skips locked tasks.
select t.*, l.kind, l.effect, h.worker, h.key_id, h.claim_key, h.claimed_at, h.expires_at, h.hard_expires_at
from leases h join tasks t on t.serial = h.serial join lanes l on l.lane = t.lane
where h.queue = :queue and h.expires_at <= :now order by h.expires_at limit :limit
for no key update of t skip locked;

-- name: results_of
-- row: StoredResultRow
-- List a task's results, oldest first. Returns bytes, because corrupt data may not be valid UTF-8. An error that
-- contained U+0000 when it was moved from another engine is stored in hex.
select result, idempotency_key, fencing_token, worker, ok, convert_to(output, 'UTF8') as output,
  case when error ~ ('^' || chr(64976) || '\\x([0-9a-f]{2})+$') then decode(substr(error, 4), 'hex')
  else convert_to(error, 'UTF8') end as error, sha256, submitted_at
from results where serial = :serial order by result;

-- name: parked_for
-- row: ParkedRow
-- List the parked tasks that an API key may resume, longest parked first, with truncated reasons. `queues` is a JSON
-- array of numbers. Null `kinds` or `effects` match everything. A team's task that is only blocked by another task is
-- left out.
select t.task_id, q.name as queue, l.kind, l.effect, coalesce(k.park, t.parks) as parks,
  substr(t.park_reason, 1, 600) as reason, coalesce(k.asked_at, t.updated_at) as parked_at,
  case when k.park is null then t.due else k.expires_at end as due
from tasks t join lanes l on l.lane = t.lane join queues q on q.queue = t.queue
  left join task_waits w on w.serial = t.serial and w.suspended_attempt = t.attempts
  left join questions k on k.question = (
    select o.question from questions o where o.serial = w.serial and o.is_withdrawn = 0 and coalesce(o.wait_key, '') <> ''
      and (o.expires_at is null or o.expires_at > t.updated_at) order by o.question limit 1)
where t.queue = any (array(select json_array_elements_text(cast(:queues as json))::bigint))
  and t.state = 2 and t.wait_reason = 2
  and (cast(:kinds as text) is null or l.kind in (select json_array_elements_text(cast(:kinds as json))))
  and (cast(:effects as text) is null
       or l.effect in (select json_array_elements_text(cast(:effects as json))::bigint))
  and (cast(:not_by as text) is null or t.parked_by is distinct from :not_by) and (t.due is null or t.due > :now)
  and not exists (
    select 1 from questions b where b.serial = t.serial and b.park = t.parks and b.purpose = 'dependency')
order by t.updated_at, t.serial limit :limit;

-- name: queue_settings
-- row: Text
-- remembered until: save_queue_settings, clear_settings
-- Get the settings that are not columns of `queues`, as a JSON object by queue number.
select coalesce(json_object_agg(queue, settings::json), '{}')::text as value from queue_settings;

-- name: define_queue
-- Create a queue or update its settings. Concurrent creations conflict on the name or on the number, and the later
-- transaction is rerun.
insert into queues (queue, name, heartbeat_seconds, miss_limit, lease_seconds, max_attempts, backoff_base_seconds,
                    backoff_cap_seconds, weight, paused, max_crashes, pinned_settings)
values (:queue, :name, :heartbeat_seconds, :miss_limit, :lease_seconds, :max_attempts, :backoff_base_seconds,
        :backoff_cap_seconds, :weight, :paused, :max_crashes, :pinned_settings)
on conflict (name) do update set
  heartbeat_seconds = excluded.heartbeat_seconds, miss_limit = excluded.miss_limit,
  lease_seconds = excluded.lease_seconds, max_attempts = excluded.max_attempts,
  backoff_base_seconds = excluded.backoff_base_seconds, backoff_cap_seconds = excluded.backoff_cap_seconds,
  weight = excluded.weight, paused = excluded.paused, max_crashes = excluded.max_crashes,
  pinned_settings = excluded.pinned_settings
where queues.queue = excluded.queue;

-- name: start_counts
-- Create the counters of a new queue. Only slot 0 is created here. Other slots are created on demand.
insert into count_slots (queue, slot) values (:queue, 0);

-- name: change_counts
-- Add one transaction's changes to a queue's counters. A random slot is used to reduce contention.
insert into count_slots (queue, slot, ready, leased, waiting, done, dead, cancelled)
values (:queue, floor(random() * 64)::integer, :ready, :leased, :waiting, :done, :dead, :cancelled)
on conflict (queue, slot) do update set
  ready = count_slots.ready + excluded.ready, leased = count_slots.leased + excluded.leased,
  waiting = count_slots.waiting + excluded.waiting, done = count_slots.done + excluded.done,
  dead = count_slots.dead + excluded.dead, cancelled = count_slots.cancelled + excluded.cancelled;

-- name: tasks_page_of
-- row: TaskRow
-- List tasks by state, kind and queue, oldest first, reading at most one page per lane and state. `states` and
-- `queues` are JSON arrays of numbers. Null `kind` or `queues` match everything.
select t.*, l.kind, l.effect, h.worker, h.key_id, h.claim_key, h.claimed_at, h.expires_at, h.hard_expires_at
from (
  select i.serial from lanes a join json_array_elements_text(cast(:states as json)) s (value) on true
    join lateral (
      select serial from tasks where lane = a.lane and state = s.value::bigint and serial > :after
      order by serial limit :limit) i on true
  where (cast(:kind as text) is null or a.kind = :kind)
    and (cast(:queues as text) is null
         or a.queue in (select json_array_elements_text(cast(:queues as json))::bigint))
  order by i.serial limit :limit) p
  join tasks t on t.serial = p.serial join lanes l on l.lane = t.lane left join leases h on h.serial = t.serial
order by t.serial;

-- name: last_results_of
-- row: LastResultRow
-- Get the last result of each task in `serials` (a JSON array), as `results_of` does.
select r.result, r.idempotency_key, r.fencing_token, r.worker, r.ok, convert_to(r.output, 'UTF8') as output,
  case when r.error ~ ('^' || chr(64976) || '\\x([0-9a-f]{2})+$') then decode(substr(r.error, 4), 'hex')
  else convert_to(r.error, 'UTF8') end as error, r.sha256, r.submitted_at, r.serial
from json_array_elements_text(cast(:serials as json)) j (value) join lateral (
  select * from results where serial = j.value::bigint order by result + 0 desc limit 1) r on true;

-- name: briefs_of
-- row: BriefRow
-- Get the briefs of the tasks in `serials` (a JSON array), as bytes.
select b.serial, b.sha256, convert_to(b.brief, 'UTF8') as brief, b.traceparent, b.layout
from json_array_elements_text(cast(:serials as json)) j (value) join briefs b on b.serial = j.value::bigint;

-- name: brief_hashes_of
-- row: BriefHash
-- Get the brief hashes of the tasks in `serials` (a JSON array).
select b.serial, b.sha256
from json_array_elements_text(cast(:serials as json)) j (value) join briefs b on b.serial = j.value::bigint;

-- name: insert_dependencies
-- Insert a task's dependencies. `dependencies` is a JSON array of ids.
insert into task_deps (dependency, dependent)
select d.serial, t.serial from json_array_elements_text(cast(:dependencies as json)) j (value)
  join tasks d on d.task_id = j.value join tasks t on t.task_id = :task_id;

-- name: next_ready
-- row: ReadyRow
-- Get a queue's next ready tasks that use no resources, by priority, then age, then id. Skips locked tasks, and
-- includes briefs to save a round trip. With a plain join, a small store's statistics would start at all the lanes.
select r.*, b.sha256, convert_to(b.brief, 'UTF8') as brief, b.traceparent, b.layout
from (
  select t.*, l.kind, l.effect, null as worker, null as key_id, null as claim_key, null::bigint as claimed_at,
    null::bigint as expires_at, null::bigint as hard_expires_at
  from tasks t, lateral (select kind, effect from lanes where lane = t.lane offset 0) l
  where t.queue = :queue and t.state = 0 and t.due is null and t.uses is null
  order by t.priority desc, t.created_at, t.task_id limit :limit
  for no key update of t skip locked
) r left join briefs b on b.serial = r.serial
order by r.priority desc, r.created_at, r.task_id;

-- name: next_ready_in_lanes
-- row: ReadyRow
-- Get the next ready tasks that use no resources, by merging the first tasks of each lane in `lanes`. Considers 100
-- extra tasks per lane in case other claims have locked the first, and locks tasks one by one until there are enough.
-- A single lane needs no merge. Lateral joins keep the order, whatever the statistics say. With `lane =` instead of
-- `between`, statistics from an empty queue would make the planner sort the whole backlog from `tasks_in_lane`.
-- So would those of a small store, without a limit on the single lane.
select r.*, b.sha256, convert_to(b.brief, 'UTF8') as brief, b.traceparent, b.layout
from (
  select t.*, l.kind, l.effect, null as worker, null as key_id, null as claim_key, null::bigint as claimed_at,
    null::bigint as expires_at, null::bigint as hard_expires_at
  from (
    (select serial from tasks
     where json_array_length(:lanes::json) = 1 and lane between (:lanes::json ->> 0)::bigint and (:lanes::json ->> 0)::bigint
       and state = 0 and due is null and uses is null
     order by lane, priority desc, created_at, task_id limit :limit::bigint + 1000000)
    union all
    (select first.serial from json_array_elements_text(:lanes::json) j (value)
       join lateral (
         select serial, priority, created_at, task_id from tasks
         where lane between j.value::bigint and j.value::bigint and state = 0 and due is null and uses is null
         order by lane, priority desc, created_at, task_id limit cast(:limit as bigint) + 100) first on true
     where json_array_length(:lanes::json) > 1
     order by first.priority desc, first.created_at, first.task_id)
  ) c join lateral (
    select * from tasks where serial = c.serial offset 0 for no key update skip locked
  ) t on t.state = 0 and t.due is null
    join lateral (select kind, effect from lanes where lane = t.lane offset 0) l on true
  limit :limit
) r left join briefs b on b.serial = r.serial
order by r.priority desc, r.created_at, r.task_id;

-- name: passed_over
-- row: Scalar
-- Return 1 if a claim that found nothing skipped a ready task that another transaction has locked. `taken` is a JSON
-- array of the serials that this transaction is about to lease.
select count(*) as value from (
  select from (
    select serial from tasks where queue = :queue and state = 0 and due is null and uses is null
    order by priority desc, created_at, task_id limit json_array_length(cast(:taken as json)) + 1) r
  where serial not in (select json_array_elements_text(cast(:taken as json))::bigint) limit 1) p;

-- name: passed_over_in_lanes
-- row: Scalar
-- Like `passed_over`, restricted to `lanes` (a JSON array).
select count(*) as value from (
  select from json_array_elements_text(cast(:lanes as json)) j (value)
    join lateral (
      select serial from tasks where lane between j.value::bigint and j.value::bigint and state = 0 and due is null and uses is null
      order by lane, priority desc, created_at, task_id limit json_array_length(cast(:taken as json)) + 1) r
    on r.serial not in (select json_array_elements_text(cast(:taken as json))::bigint) limit 1) p;

-- name: promote_tasks
-- Make the delayed tasks in `serials` (a JSON array) claimable. `+ 0` keeps the planner from scanning all ready tasks.
update tasks set due = null, revision = revision + 1
where serial = any (array(select json_array_elements_text(cast(:serials as json))::bigint)) and state + 0 = 0;

-- name: due_in_queue
-- row: TaskRow
-- List a queue's delayed and parked tasks that are due, earliest first. Skips locked tasks.
select t.*, l.kind, l.effect, null as worker, null as key_id, null as claim_key, null::bigint as claimed_at,
  null::bigint as expires_at, null::bigint as hard_expires_at
from tasks t join lanes l on l.lane = t.lane
where t.queue = :queue and t.due is not null and t.due <= :now order by t.due limit :limit
for no key update of t skip locked;

-- name: expired_in_queue
-- row: TaskRow
-- List a queue's unleased tasks that have passed `cancel_at`, earliest first. Skips locked tasks.
select t.*, l.kind, l.effect, null as worker, null as key_id, null as claim_key, null::bigint as claimed_at,
  null::bigint as expires_at, null::bigint as hard_expires_at
from tasks t join lanes l on l.lane = t.lane
where t.queue = :queue and t.cancel_at is not null and t.state in (0, 2) and t.cancel_at <= :now
order by t.cancel_at limit :limit
for no key update of t skip locked;

-- name: awaiting
-- row: HeldBack
-- List the tasks waiting for those in `serials` (a JSON array), with the number of children and dependencies that
-- each has among them. The offsets stop the planner from scanning all children or all waiting tasks.
select w.serial, sum(w.children)::bigint as children, sum(w.dependencies)::bigint as dependencies,
  (select count(*) from task_waits s where s.serial = w.serial and s.suspended_attempt = t.attempts and t.state = 2)
    as is_suspended
from (
  select t.parent as serial, 1 as children, 0 as dependencies
  from json_array_elements_text(cast(:serials as json)) j (value)
    join lateral (select parent from tasks where serial = j.value::bigint offset 0) t on true
  where t.parent is not null
  union all
  select d.dependent, d.is_child, 1 - d.is_child
  from json_array_elements_text(cast(:serials as json)) j (value) join task_deps d on d.dependency = j.value::bigint
) w join lateral (
  select t.state, t.attempts from tasks t
  where t.serial = w.serial and (t.state = 2 or (t.state < 2 and t.pending_children > 0)) offset 0) t on true
group by w.serial, t.state, t.attempts order by w.serial;

-- name: outlook
-- row: OutlookRow
-- For each lane of a queue, count the tasks that are parked or wait for a parked task, at any distance and in any queue.
-- Also count its other ready or waiting tasks that have no recipient, up to `limit`.
with recursive blocked (serial, parent, lane, uses) as (
  select t.serial, t.parent, t.lane, t.uses from queues q join lateral (
    select serial, parent, lane, uses from tasks where queue = q.queue and state = 2 and wait_reason = 2 offset 0) t on true
  union
  select t.serial, t.parent, t.lane, t.uses from blocked x
    join lateral (select dependent from task_deps where dependency = x.serial union all select x.parent) d on true
    join lateral (select serial, parent, lane, uses, state from tasks where serial = d.dependent limit 1) t on t.state = 2
)
select l.kind, l.effect, coalesce(c.blocked, 0) as blocked,
  (select count(*) from (select from tasks t where t.lane = l.lane and t.state in (0, 2)
     and {has_no_recipient(coalesce(t.uses, ''))}
     limit coalesce(c.unaddressed, 0) + :limit) u) - coalesce(c.unaddressed, 0) as upcoming
from lanes l left join (
  select lane, count(*) as blocked, count(*) filter (where {has_no_recipient(coalesce(uses, ''))}) as unaddressed
  from blocked group by lane) c on c.lane = l.lane
where l.queue = :queue;

-- name: original_children
-- row: ListedTask
-- List a page of a task's own and inherited children, each as the first task of its lineage, oldest first.
with recursive earlier (serial, requeued_from) as (
  select serial, requeued_from from tasks where parent = :serial and serial > :after
  union select t.serial, t.requeued_from from task_deps d join tasks t on t.serial = d.dependency
  where d.dependent = :serial and d.is_child = 1 and d.dependency > :after
  union select t.serial, t.requeued_from from earlier x join tasks t on t.serial = x.requeued_from
)
select t.serial, t.task_id, t.requeued_from
from (select serial from earlier where requeued_from is null and serial > :after order by serial limit :limit) o
  join tasks t on t.serial = o.serial
order by t.serial;

-- name: children_numbered
-- row: ChildRow
-- Get the tasks in `serials` (a JSON array), in that order, with the size of their output or their error.
select t.serial, t.task_id, t.queue, l.kind, t.state,
  coalesce(octet_length(r.output),
    octet_length(case t.state when 4 then t.last_error when 5 then t.cancel_reason end), 0)::bigint as size
from json_array_elements_text(cast(:serials as json)) with ordinality j (value, place)
  join tasks t on t.serial = j.value::bigint join lanes l on l.lane = t.lane
  left join results r on r.result = (select max(result) from results where serial = t.serial and ok = 1)
order by j.place;

-- name: child_texts
-- row: ChildText
-- Get the successful result or the error of each task in `serials` (a JSON array), in that order.
select t.serial, convert_to(r.output, 'UTF8') as output, convert_to(r.error, 'UTF8') as error, r.sha256, r.fencing_token,
  case t.state when 4 then t.last_error when 5 then t.cancel_reason end as reason
from json_array_elements_text(cast(:serials as json)) with ordinality j (value, place)
  join tasks t on t.serial = j.value::bigint
  left join results r on r.result = (select max(result) from results where serial = t.serial and ok = 1)
order by j.place;

-- name: key_holders
-- row: KeyHolder
-- Get the latest task created with each unique key in `keys` (a JSON array).
select u.unique_key, u.serial, t.task_id, t.state, t.attempts, t.updated_at, u.after_end
from unique_keys u join tasks t on t.serial = u.serial
where u.queue = :queue and u.unique_key = any (array(select json_array_elements_text(cast(:keys as json))));

-- name: remember_key
-- rows: as arrays
-- Keep a new task's unique key for a later requeue.
with changed as (
  insert into task_keys (serial, unique_key, after_end)
  select t.serial, v.unique_key, v.unique_after
  from unnest(:unique_key::text[], :unique_after::bigint[], :task_id::text[]) v (unique_key, unique_after, task_id)
    join tasks t on t.task_id = v.task_id collate "C"
  returning 1)
select 1 / (count(*) = cardinality(:task_id::text[]))::int as all_of_them from changed;

-- name: keys_of_tasks
-- row: UniqueKey
-- Get the unique keys whose latest task is in `serials` (a JSON array).
select u.serial, u.queue, u.unique_key, u.after_end from unique_keys u
where u.serial = any (array(select json_array_elements_text(cast(:serials as json))::bigint));

-- name: removed_tasks_named
-- row: RemovedTask
-- Get the records of removed tasks. `tasks` is a JSON array of packed ids in hex.
select r.leaf, r.task, r.fencing_token, r.state, r.at, r.sha256, r.removed_on, r.has_own_key, l.queue,
  q.name as queue_name, q.workspace_id, l.kind, cast(null as text) as found_by
from json_array_elements_text(cast(:tasks as json)) j (value) join removed_tasks r on r.task = decode(j.value, 'hex')
  join lanes l on l.lane = r.lane join queues q on q.queue = l.queue
order by r.leaf;

-- name: question_numbers_of_task
-- row: Scalar
-- List the numbers of the latest questions about the tasks in `serials` (a JSON array).
select q.question as value
from json_array_elements_text(cast(:serials as json)) j (value) join lateral (
  select question from questions where serial = j.value::bigint order by question desc limit :limit) q on true
order by q.question desc limit :limit;

-- name: titles_of
-- row: TitleRow
-- Get the titles of the tasks in `serials` (a JSON array), and the beginnings of their briefs, which identify
-- secrets in the titles. An earlier version may have stored no title.
select b.serial, b.title, convert_to(substr(b.brief, 1, 4000), 'UTF8') as beginning
from json_array_elements_text(cast(:serials as json)) j (value) join briefs b on b.serial = j.value::bigint;

-- name: inherited_dependencies
-- row: Inherited
-- When the tasks in `serials` (a JSON array) are cancelled, list the unfinished tasks that they waited for, with each
-- scheduled task that must now wait for those itself. A requeued task is scheduled if its original is.
with recursive cancelled (serial) as materialized (select json_array_elements_text(cast(:serials as json))::bigint),
originals (heir, task_id, requeued_from) as (
  select t.serial, t.task_id, t.requeued_from
  from cancelled c join lateral (select dependent from task_deps where dependency = c.serial offset 0) d on true
    join tasks t on t.serial = d.dependent
  where t.state = 2 and t.serial not in (select serial from cancelled)
  union select o.heir, t.task_id, t.requeued_from from originals o join tasks t on t.serial = o.requeued_from
),
earlier (heir, serial) as (
  select o.heir, o.heir from originals o join schedules s on s.name = substring(o.task_id from '^([^:]*):')
  union select w.heir, d.dependency from earlier w
    join lateral (select dependency from task_deps where dependent = w.serial and is_child = 0 offset 0) d on true
  where w.serial = w.heir or w.serial in (select serial from cancelled)
)
select w.heir, w.serial as dependency from earlier w join tasks t on t.serial = w.serial
where t.state < 3 and w.serial <> w.heir and w.serial not in (select serial from cancelled)
  and not exists (select 1 from task_deps d where d.dependency = w.serial and d.dependent = w.heir offset 0)
order by w.heir, w.serial;

-- name: index_label
-- rows: as arrays
-- Record the lane and state of a task under one of its labels.
with changed as (
  insert into task_labels (serial, label, lane, state)
  select t.serial, v.label, t.lane, v.state
  from unnest(:label::text[], :state::bigint[], :task_id::text[]) v (label, state, task_id)
    join tasks t on t.task_id = v.task_id collate "C"
  on conflict (serial, label) do update set lane = excluded.lane, state = excluded.state
  returning 1)
select 1 / (count(*) = cardinality(:task_id::text[]))::int as all_of_them from changed;

-- name: latest_labelled
-- row: Scalar
-- List the serials of the newest tasks with a label before the serial `last`. Filters as in `latest_tasks_of`.
select i.serial as value from lanes a join json_array_elements_text(cast(:states as json)) s (value) on true
  join lateral (
    select serial from task_labels where label = :label and lane = a.lane and state = s.value::bigint and serial < :last
    order by serial desc limit :limit) i on true
where (cast(:kind as text) is null or a.kind = :kind) and (cast(:effect as bigint) is null or a.effect = :effect)
  and (cast(:queues as text) is null or a.queue in (select json_array_elements_text(cast(:queues as json))::bigint))
order by i.serial desc limit :limit;

-- name: earliest_labelled
-- row: Scalar
-- List the serials of the oldest tasks with a label after the serial `last`. Filters as in `latest_tasks_of`.
select i.serial as value from lanes a join json_array_elements_text(cast(:states as json)) s (value) on true
  join lateral (
    select serial from task_labels where label = :label and lane = a.lane and state = s.value::bigint and serial > :last
    order by serial limit :limit) i on true
where (cast(:kind as text) is null or a.kind = :kind) and (cast(:effect as bigint) is null or a.effect = :effect)
  and (cast(:queues as text) is null or a.queue in (select json_array_elements_text(cast(:queues as json))::bigint))
order by i.serial limit :limit;

-- name: unfinished_under_root
-- row: Scalar
-- Count the unfinished descendants of a task's root. A finished task has no unfinished descendants.
with recursive ancestor (serial, parent) as (
  select serial, parent from tasks where serial = :serial
  union all select t.serial, t.parent from ancestor a cross join tasks t on t.serial = a.parent
), family (serial) as (
  select serial from ancestor where parent is null
  union all select t.serial from family f join lateral (select * from tasks where parent = f.serial and state < 3 offset 0) t on true
)
select count(*) - 1 as value from family;

-- name: unfinished_under
-- row: Descendant
-- List a task's unfinished descendants, breadth first.
with recursive family as (
  select serial, task_id, queue, state, fencing_token, uses, dependents, children, labels, 1 as generation
  from tasks where parent = :serial and state < 3
  union all
  select t.serial, t.task_id, t.queue, t.state, t.fencing_token, t.uses, t.dependents, t.children, t.labels, f.generation + 1
  from family f join lateral (select * from tasks where parent = f.serial offset 0) t on t.state < 3 where f.children > 0
)
select f.serial, f.task_id, f.queue, f.state, f.fencing_token, f.uses, f.dependents, h.worker, f.labels
from family f left join leases h on h.serial = f.serial
order by f.generation, f.serial;

-- name: unfinished_parts
-- row: Part
-- List the unfinished tasks after the serial `after` that were delegated from `origins` (a JSON array), and their unfinished
-- descendants. `key` is the label's. A clean-up task keeps that label, but no sender waits for it.
with recursive family as (
  select t.serial, t.task_id, t.queue, t.state, t.fencing_token, t.uses, t.dependents, t.children, t.labels, j.value as origin
  from json_each(:origins) j
    join lateral (select serial from task_labels where label = :key::text || '=' || j.value collate "C" offset 0) x on x.serial > :after
    join lateral (select serial from sent_tasks where serial = x.serial offset 0) s on true
    join lateral (select * from tasks where serial = s.serial offset 0) t on t.state < 3
  union all
  select t.serial, t.task_id, t.queue, t.state, t.fencing_token, t.uses, t.dependents, t.children, t.labels, f.origin
  from family f join lateral (select * from tasks where parent = f.serial offset 0) t on t.state < 3 where f.children > 0
)
select f.serial, f.task_id, f.queue, f.state, f.fencing_token, f.uses, f.dependents, h.worker, f.labels, f.origin
from family f left join leases h on h.serial = f.serial
order by f.serial;

-- name: steps_keyed
-- row: Text
-- List the keys in `keys` (a JSON array) that a task has recorded.
select s.key as value from tasks t join json_array_elements_text(cast(:keys as json)) j (value) on true
  join lateral (select key from steps where serial = t.serial and key = j.value collate "C" limit 1) s on true
where t.task_id = :task_id;

-- name: unlink_dependencies
-- Delete replaced dependencies. `links` is a JSON array of [dependency, dependent].
delete from task_deps d using json_array_elements(cast(:links as json)) j (value)
where d.dependency = (j.value ->> 0)::bigint and d.dependent = (j.value ->> 1)::bigint;

-- name: blocked_in_queue
-- row: Scalar
-- Count a queue's tasks that the store has parked because of a failed dependency, or that wait for such a task at any
-- distance and in any queue.
with recursive blocked (serial, queue) as (
  select t.serial, t.queue from queues q
    join lateral (
      select serial, queue, parks from tasks where queue = q.queue and state = 2 and wait_reason = 2 offset 0) t on true
    join lateral (select park, purpose, worker from questions where serial = t.serial offset 0) a on a.park = t.parks
  where a.purpose = 'dependency' and a.worker is null
  union
  select t.serial, t.queue from blocked x
    join lateral (select dependent from task_deps where dependency = x.serial offset 0) d on true
    join lateral (select serial, queue, state from tasks where serial = d.dependent limit 1) t on t.state = 2
)
select count(*) as value from blocked where queue = :queue;

-- name: dependency_questions
-- row: DependencyQuestion
-- List the parks of the tasks in `serials` (a JSON array) that were about a failed dependency.
select q.question_id, q.serial, q.park, q.subject, i.input, i.resumed_at
from json_array_elements_text(cast(:serials as json)) j (value)
  join lateral (
    select question_id, serial, park, subject, purpose from questions where serial = j.value::bigint offset 0) q on true
  left join lateral (select input, resumed_at from task_inputs where serial = q.serial and park = q.park limit 1) i on true
where q.purpose = 'dependency' and q.park is not null;

-- name: latest_tasks_of
-- row: TaskRow
-- The newest tasks before a serial, filtered by states, kind, effect class and queues (null matches all).
-- Each lane contributes at most `limit` rows. `states` and `queues` are JSON arrays of numbers.
-- Tasks that are suspended at the time `awake_at` are omitted, unless it is null.
select t.*, l.kind, l.effect, h.worker, h.key_id, h.claim_key, h.claimed_at, h.expires_at, h.hard_expires_at
from (
  select i.serial from lanes a join json_array_elements_text(cast(:states as json)) s (value) on true
    join lateral (
      select serial from tasks where lane = a.lane and state = s.value::bigint and serial < :before
        and (cast(:awake_at as bigint) is null
          or coalesce((select z.due from suspended_tasks z where z.serial = tasks.serial), 0) <= :awake_at)
      order by serial desc limit :limit) i on true
  where (cast(:kind as text) is null or a.kind = :kind) and (cast(:effect as bigint) is null or a.effect = :effect)
    and (cast(:queues as text) is null
         or a.queue in (select json_array_elements_text(cast(:queues as json))::bigint))
  order by i.serial desc limit :limit) p
  join tasks t on t.serial = p.serial join lanes l on l.lane = t.lane left join leases h on h.serial = t.serial
order by t.serial desc;

-- name: earliest_tasks_of
-- row: TaskRow
-- The oldest tasks after a serial, filtered by states, kind, effect class and queues (null matches all). Each
-- lane contributes at most `limit` rows. `states` and `queues` are JSON arrays of numbers.
select t.*, l.kind, l.effect, h.worker, h.key_id, h.claim_key, h.claimed_at, h.expires_at, h.hard_expires_at
from (
  select i.serial from lanes a join json_array_elements_text(cast(:states as json)) s (value) on true
    join lateral (
      select serial from tasks where lane = a.lane and state = s.value::bigint and serial > :after
        and (cast(:awake_at as bigint) is null
          or coalesce((select z.due from suspended_tasks z where z.serial = tasks.serial), 0) <= :awake_at)
      order by serial limit :limit) i on true
  where (cast(:kind as text) is null or a.kind = :kind) and (cast(:effect as bigint) is null or a.effect = :effect)
    and (cast(:queues as text) is null
         or a.queue in (select json_array_elements_text(cast(:queues as json))::bigint))
  order by i.serial limit :limit) p
  join tasks t on t.serial = p.serial join lanes l on l.lane = t.lane left join leases h on h.serial = t.serial
order by t.serial;
