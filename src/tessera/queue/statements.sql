-- name: job_named
-- row: JobRow
-- One job.
select j.*, t.task_id, t.queue from jobs j cross join tasks t on t.serial = j.serial where j.job_id = :job_id;

-- name: jobs_page
-- row: JobRow
-- A page of jobs, oldest first; a null filter matches all, `queues` is a JSON array of numbers.
select j.*, t.task_id, t.queue from jobs j cross join tasks t on t.serial = j.serial
where j.job > :after and (cast(:serial as bigint) is null or j.serial = :serial)
  and (:queues is null or t.queue in (select value from json_each(:queues)))
order by j.job limit :limit;

-- name: jobs_running
-- row: RunningJobs
-- How many jobs each of some tasks (a JSON array of serials) has running.
select j.serial, count(*) as jobs from json_each(:serials) s cross join jobs j on j.serial = s.value
where j.status in ('queued', 'in_progress') group by j.serial order by j.serial;

-- name: insert_job
-- A job that a lease's holder has started.
insert into jobs (job_id, serial, fencing_token, key_id, model, status, usage, cost_usd, created_at, updated_at, worker)
values (:job_id, :serial, :fencing_token, :key_id, :model, :status, :usage, :cost_usd, :created_at, :updated_at, :worker);

-- name: update_job
-- What the model lane says of a job, if nobody has changed it since it was read.
update jobs set status = :status, usage = :usage, cost_usd = :cost_usd, updated_at = :now
where job_id = :job_id and status = :read_status;

-- name: renew_jobs
-- The running jobs of a task go on under its new lease.
update jobs set fencing_token = :fencing_token where serial = :serial and status in ('queued', 'in_progress');

-- name: stop_jobs
-- Ask the running jobs of some tasks (a JSON array of serials) to stop.
update jobs set status = 'cancel_requested', updated_at = :now
where serial in (select value from json_each(:serials)) and status in ('queued', 'in_progress');

-- name: insert_lease
-- A task's lease, from its row.
insert into leases (serial, queue, fencing_token, worker, key_id, claim_key, claimed_at, expires_at, hard_expires_at)
values (:serial, :queue, :fencing_token, :worker, :key_id, :claim_key, :claimed_at, :expires_at, :hard_expires_at);

-- name: extend_lease
-- A later deadline for a lease that is still the task's own.
update leases set expires_at = :expires_at where serial = :serial and fencing_token = :fencing_token;

-- name: renew_lease
-- A new lease in the place of one that is still the task's own.
update leases set fencing_token = :fencing_token, expires_at = :expires_at, hard_expires_at = :hard_expires_at,
  renewed_from = fencing_token
where serial = :serial and fencing_token + 1 = :fencing_token;

-- name: lease_renewed_from
-- row: Scalar
-- The token of the lease that a task's live one took the place of; null if it came from a claim.
select renewed_from as value from leases where serial = :serial;

-- name: end_lease
-- A lease that is over, if nobody has extended it since it was read.
delete from leases where serial = :serial and fencing_token = :fencing_token and expires_at = :expires_at;

-- name: end_leases
-- The leases of several tasks: a JSON array of serials.
delete from leases where serial in (select value from json_each(:serials));

-- name: lapsed_in_queue
-- row: TaskRow
-- Tasks of a queue whose lease has lapsed, longest ago first.
select t.*, l.kind, l.effect, h.worker, h.key_id, h.claim_key, h.claimed_at, h.expires_at, h.hard_expires_at
from leases h cross join tasks t on t.serial = h.serial cross join lanes l on l.lane = t.lane
where h.queue = :queue and h.expires_at <= :now order by h.expires_at limit :limit;

-- name: tasks_claimed_under
-- row: TaskRow
-- Tasks leased by a claim of this key (a grant's id, or null) with this idempotency key; `queues` is a JSON array.
select t.*, l.kind, l.effect, h.worker, h.key_id, h.claim_key, h.claimed_at, h.expires_at, h.hard_expires_at
from leases h cross join tasks t on t.serial = h.serial cross join lanes l on l.lane = t.lane
where h.claim_key = :claim_key and h.key_id is not distinct from :key_id
  and h.queue in (select value from json_each(:queues)) order by h.serial;

-- name: inputs_of
-- row: InputRow
-- Every input a task has received, in order.
select park, input, resumed_at from task_inputs where serial = :serial order by park;

-- name: insert_input
-- What answers a park.
insert into task_inputs (serial, park, input, key_id, resumed_at) values (:serial, :park, :input, :key_id, :now);

-- name: schema_of_park
-- row: Text
-- What a park said its input must look like.
select input_schema as value from park_schemas where serial = :serial and park = :park;

-- name: insert_park_schema
-- What the input of a park must look like.
insert into park_schemas (serial, park, input_schema) values (:serial, :park, :input_schema);

-- name: result_keyed
-- row: ResultRow
-- The result stored under an idempotency key.
select result, idempotency_key, serial, fencing_token, worker, ok, output, error, sha256, submitted_at, state
from results where idempotency_key = :idempotency_key;

-- name: results_keyed
-- row: ResultRow
-- The same for several: a JSON array of keys in, whatever exists out.
select result, idempotency_key, serial, fencing_token, worker, ok, output, error, sha256, submitted_at, state
from results where idempotency_key in (select value from json_each(:keys));

-- name: insert_result
-- One submit's outcome. Its number lies above the store's epoch, where every one before a restore lies.
insert into results (result, idempotency_key, serial, fencing_token, worker, ok, output, error, sha256, submitted_at,
                     state)
values (1 + max(coalesce((select max(result) from results), 0),
                coalesce((select value from meta where name = 'epoch'), 0)),
        :idempotency_key, :serial, :fencing_token, :worker, :ok, :output, :error, :sha256, :submitted_at, :state);

-- name: results_of
-- row: StoredResultRow
-- Every outcome of a task, oldest first. As bytes: damaged ones may be no text.
select result, idempotency_key, fencing_token, worker, ok, cast(output as blob) as output,
  cast(error as blob) as error, sha256, submitted_at
from results where serial = :serial order by result;

-- name: parked_for
-- row: ParkedRow
-- Parked tasks of some queues (a JSON array of numbers) that a key may answer, the longest parked first; null kinds or
-- effects match all. Of a reason there is the beginning.
select t.task_id, q.name as queue, l.kind, l.effect, t.parks, substr(t.park_reason, 1, 600) as reason,
  t.updated_at as parked_at, t.due
from json_each(:queues) j cross join tasks t on t.queue = j.value and t.state = 2 and t.wait_reason = 2
  cross join lanes l on l.lane = t.lane cross join queues q on q.queue = t.queue
where (:kinds is null or l.kind in (select value from json_each(:kinds)))
  and (:effects is null or l.effect in (select value from json_each(:effects)))
  and (:not_by is null or t.parked_by is not :not_by) and (t.due is null or t.due > :now)
order by t.updated_at, t.serial limit :limit;

-- name: relatives_under
-- row: Relative
-- A task's descendants, whole generations at a time, up to a number.
with recursive family (serial, generation) as (
  select serial, 1 from tasks where parent = :serial
  union all select t.serial, f.generation + 1 from family f cross join tasks t on t.parent = f.serial
)
select t.serial, t.task_id, q.name as queue, l.kind, t.state, t.parent, f.generation as place
from family f cross join tasks t on t.serial = f.serial
  cross join lanes l on l.lane = t.lane cross join queues q on q.queue = t.queue
limit :limit;

-- name: relatives_beside
-- row: Relative
-- A task's parents, inherited children, dependencies and dependents, up to a number of each.
select t.serial, t.task_id, q.name as queue, l.kind, t.state, t.parent, n.place
from (
  select cast(:parent as bigint) as serial, -2 as place
  union all select * from (select dependency, 2 * is_child - 1 from task_deps where dependent = :serial limit :limit) above
  union all select * from (select dependent, case when is_child = 1 then -2 else 9 end
    from task_deps where dependency = :serial limit :limit) below
) n cross join tasks t on t.serial = n.serial
  cross join lanes l on l.lane = t.lane cross join queues q on q.queue = t.queue;

-- name: dependencies_among
-- row: EdgeRow
-- Which of some tasks depend on which others of them: a JSON array of serials. A parent leads to an inherited child.
select case when d.is_child = 1 then d.dependent else d.dependency end as dependency,
  case when d.is_child = 1 then d.dependency else d.dependent end as dependent
from json_each(:serials) j cross join task_deps d on d.dependency = j.value
where d.dependent in (select value from json_each(:serials));

-- name: event_from
-- row: EventMark
-- The first line of the log from a number on.
select seq, at from events where seq >= :seq order by seq limit 1;

-- name: last_seq
-- row: Scalar
-- The number of the log's last line.
select max(seq) as value from events;

-- name: events_of_task
-- row: EventRow
-- What a stretch of the log tells of one task.
select e.seq, e.at, e.type, q.name as queue, e.task_id, e.worker, e.fencing_token, e.key_id, e.data
from events e left join queues q on q.queue = e.queue
where e.seq >= :first and e.seq < :until and e.task_id = :task_id order by e.seq limit :limit;

-- name: queue_named
-- row: QueueRow
-- remembered until: define_queue, assign_queue, limit_queue, relax_queue, hold_queue, open_held_queues
-- One queue's settings.
select * from queues where name = :name;

-- name: queue_numbered
-- row: QueueRow
-- remembered until: define_queue, assign_queue, limit_queue, relax_queue, hold_queue, open_held_queues
-- One queue's settings, by the number that tasks carry.
select * from queues where queue = :queue;

-- name: all_queues
-- row: QueueRow
-- Every queue's settings.
select * from queues order by name;

-- name: queues_page
-- row: QueueRow
-- A page of the queues of a workspace, or of none where it is empty; null means all. By name.
select * from queues
where name > :after and (cast(:workspace_id as text) is null or coalesce(workspace_id, '') = :workspace_id)
order by name limit :limit;

-- name: next_queue
-- row: Scalar
-- The number that a new queue gets.
select coalesce(max(queue), 0) + 1 as value from queues;

-- name: define_queue
-- Make a queue or change its settings.
insert into queues (queue, name, heartbeat_seconds, miss_limit, lease_seconds, max_attempts, backoff_base_seconds,
                    backoff_cap_seconds, weight, paused)
values (:queue, :name, :heartbeat_seconds, :miss_limit, :lease_seconds, :max_attempts, :backoff_base_seconds,
        :backoff_cap_seconds, :weight, :paused)
on conflict (queue) do update set
  heartbeat_seconds = excluded.heartbeat_seconds, miss_limit = excluded.miss_limit,
  lease_seconds = excluded.lease_seconds, max_attempts = excluded.max_attempts,
  backoff_base_seconds = excluded.backoff_base_seconds, backoff_cap_seconds = excluded.backoff_cap_seconds,
  weight = excluded.weight, paused = excluded.paused;

-- name: start_counts
-- A new queue counts from zero.
insert into counts (queue) values (:queue);

-- name: change_counts
-- Add what one transaction changed.
update counts set ready = ready + :ready, leased = leased + :leased, waiting = waiting + :waiting,
  done = done + :done, dead = dead + :dead, cancelled = cancelled + :cancelled
where queue = :queue;

-- name: counts
-- row: CountsRow
-- Every queue's counts.
select q.name, c.ready, c.leased, c.waiting, c.done, c.dead, c.cancelled
from counts c join queues q on q.queue = c.queue order by q.name;

-- name: backlog
-- row: BacklogRow
-- What is left to do in a queue. Its parked tasks are counted in their own index, and only so far.
select c.ready, c.leased, c.waiting,
  (select count(*) from (select 1 from tasks where queue = :queue and state = 2 and wait_reason = 2 limit :parked_max) p)
    as parked
from counts c where c.queue = :queue;

-- name: recount
-- row: CountsRow
-- The same, counted from the tasks themselves.
select q.name, count(*) filter (where t.state = 0) as ready, count(*) filter (where t.state = 1) as leased,
  count(*) filter (where t.state = 2) as waiting, count(*) filter (where t.state = 3) as done,
  count(*) filter (where t.state = 4) as dead, count(*) filter (where t.state = 5) as cancelled
from queues q left join tasks t on t.queue = q.queue group by q.name order by q.name;

-- name: health
-- row: HealthRow
-- Every queue's counts, since when its oldest claimable task could be claimed, and how many leases have expired
-- unsettled. A task became claimable when it last changed, or later, when its delay or backoff was over. None could be
-- claimed before it was made: so of a priority the first in line counts, and those that were made before that one could
-- be claimed, a thousand of them at most. For tasks that use something see limits/waiting.py.
-- A deep queue costs no more.
with recursive level (queue, priority) as (
  select queue, (select max(priority) from tasks t
    where t.queue = q.queue and t.state = 0 and t.due is null and t.uses is null)
  from queues q
  union all
  select queue, (select max(priority) from tasks t
    where t.queue = l.queue and t.state = 0 and t.due is null and t.uses is null and t.priority < l.priority)
  from level l where priority is not null
), first (queue, priority, since) as (
  select queue, priority, (select case when t.not_before > t.updated_at then t.not_before else t.updated_at end
    from tasks t where t.queue = l.queue and t.priority = l.priority and t.state = 0 and t.due is null
      and t.uses is null order by t.created_at, t.task_id limit 1)
  from level l where priority is not null
), claimable (queue, since) as (
  select queue, since from first
  union all
  select queue, (select min(o.since) from (
    select case when t.not_before > t.updated_at then t.not_before else t.updated_at end as since
    from tasks t where t.queue = f.queue and t.priority = f.priority and t.state = 0 and t.due is null
      and t.uses is null and t.created_at < f.since
    order by t.created_at, t.task_id limit 1000) o)
  from first f
  union all
  select t.queue, t.due from queues q cross join tasks t
    on t.queue = q.queue and t.due is not null and t.due <= :now and t.state = 0
)
select q.name, c.ready, c.leased, c.waiting, c.done, c.dead, c.cancelled,
  (select min(since) from claimable o where o.queue = q.queue) as oldest_ready_at,
  (select count(*) from leases l where l.queue = q.queue and l.expires_at <= :now) as expired_leases
from queues q join counts c on c.queue = q.queue order by q.name;

-- name: lane_of
-- row: Scalar
-- remembered until: add_lane
-- The lane of one kind and effect class in a queue.
select lane as value from lanes where queue = :queue and kind = :kind and effect = :effect;

-- name: lanes_matching
-- row: Text
-- remembered until: add_lane
-- The lanes a filtered claim may draw from, as a JSON array; a null filter matches all.
select json_group_array(lane) as value from lanes
where queue = :queue
  and (:kinds is null or kind in (select value from json_each(:kinds)))
  and (:effects is null or effect in (select value from json_each(:effects)));

-- name: add_lane
-- A kind and effect class seen in this queue for the first time.
insert into lanes (queue, kind, effect) values (:queue, :kind, :effect);

-- name: last_instant
-- row: Scalar
-- The latest instant this store has written: its last event's, or one that was kept apart since.
select max(value) as value from (
  select value from meta where name = 'last_instant'
  union all select at from (select at from events order by seq desc limit 1) e
) i;

-- name: reaper_last_run
-- row: Scalar
-- When the reaper last ran to its end.
select value from meta where name = 'reaper_last_run';

-- name: set_meta
-- Keep a housekeeping value.
insert into meta (name, value) values (:name, :value) on conflict (name) do update set value = excluded.value;

-- name: append_event
-- One line of the log.
insert into events (at, type, queue, task_id, worker, fencing_token, key_id, data)
values (:at, :type, :queue, :task_id, :worker, :fencing_token, :key_id, :data);

-- name: events_after
-- row: EventRow
-- A page of the log.
select e.seq, e.at, e.type, q.name as queue, e.task_id, e.worker, e.fencing_token, e.key_id, e.data
from events e left join queues q on q.queue = e.queue
where e.seq > :after order by e.seq limit :limit;

-- name: task_named
-- row: TaskRow
-- All that a verb needs to decide about one task.
select t.*, l.kind, l.effect, h.worker, h.key_id, h.claim_key, h.claimed_at, h.expires_at, h.hard_expires_at
from tasks t cross join lanes l on l.lane = t.lane left join leases h on h.serial = t.serial
where t.task_id = :task_id;

-- name: task_numbered
-- row: TaskRow
-- The same, by serial.
select t.*, l.kind, l.effect, h.worker, h.key_id, h.claim_key, h.claimed_at, h.expires_at, h.hard_expires_at
from tasks t cross join lanes l on l.lane = t.lane left join leases h on h.serial = t.serial
where t.serial = :serial;

-- name: each_task_named
-- row: TaskRow
-- The same for several: a JSON array of ids in, whatever exists out.
select t.*, l.kind, l.effect, h.worker, h.key_id, h.claim_key, h.claimed_at, h.expires_at, h.hard_expires_at
from json_each(:task_ids) j cross join tasks t on t.task_id = j.value
  cross join lanes l on l.lane = t.lane left join leases h on h.serial = t.serial;

-- name: each_task_numbered
-- row: TaskRow
-- Several tasks by serial: a JSON array in, whatever exists out.
select t.*, l.kind, l.effect, h.worker, h.key_id, h.claim_key, h.claimed_at, h.expires_at, h.hard_expires_at
from json_each(:serials) j cross join tasks t on t.serial = j.value
  cross join lanes l on l.lane = t.lane left join leases h on h.serial = t.serial;

-- name: tasks_named
-- row: NamedTask
-- Several tasks by id: a JSON array in, whatever exists out.
select t.serial, t.task_id, t.queue, t.state, q.name as queue_name, q.workspace_id
from json_each(:task_ids) j cross join tasks t on t.task_id = j.value cross join queues q on q.queue = t.queue;

-- name: tasks_page
-- row: TaskRow
-- A page of all tasks, oldest first.
select t.*, l.kind, l.effect, h.worker, h.key_id, h.claim_key, h.claimed_at, h.expires_at, h.hard_expires_at
from tasks t cross join lanes l on l.lane = t.lane left join leases h on h.serial = t.serial
where t.serial > :after order by t.serial limit :limit;

-- name: tasks_page_of
-- row: TaskRow
-- A page of the tasks in some states, of one kind (null: any), in some queues (null: all), oldest first. Each lane gives
-- as many as the page has room for. `states` and `queues` are JSON arrays of numbers.
select t.*, l.kind, l.effect, h.worker, h.key_id, h.claim_key, h.claimed_at, h.expires_at, h.hard_expires_at
from tasks t cross join lanes l on l.lane = t.lane left join leases h on h.serial = t.serial
where t.serial in (
  select i.value from lanes a cross join json_each(:states) s cross join json_each((
    select json_group_array(y.serial) from (
      select serial from tasks where lane = a.lane and state = s.value and serial > :after
      order by serial limit :limit) y)) i
  where (:kind is null or a.kind = :kind)
    and (:queues is null or a.queue in (select value from json_each(:queues))))
order by t.serial limit :limit;

-- name: id_of
-- row: Text
-- A task's public name.
select task_id as value from tasks where serial = :serial;

-- name: brief_of
-- row: BriefRow
-- One task's brief, its hash and the task's trace. As bytes: damaged ones may be no text.
select serial, sha256, cast(brief as blob) as brief, traceparent from briefs where serial = :serial;

-- name: briefs_of
-- row: BriefRow
-- The same for several: a JSON array of serials.
select serial, sha256, cast(brief as blob) as brief, traceparent
from briefs where serial in (select value from json_each(:serials));

-- name: brief_hash_of
-- row: Text
-- The hash of a brief without reading the brief.
select sha256 as value from briefs where serial = :serial;

-- name: brief_hashes_of
-- row: BriefHash
-- The same for several: a JSON array of serials.
select serial, sha256 from briefs where serial in (select value from json_each(:serials));

-- name: insert_task
-- A new task, ready or waiting. Its tokens begin above the store's epoch, where every one before a restore lies.
insert into tasks (task_id, queue, lane, state, priority, created_at, updated_at, due, not_before, parent, depth,
                   dependencies, pending_deps, wait_reason, requeued_from, requirement, cancel_at, uses,
                   fencing_token)
values (:task_id, :queue, (select lane from lanes where queue = :queue and kind = :kind and effect = :effect),
        :state, :priority, :now, :now, :due, :not_before, :parent, :depth, :dependencies, :pending_deps,
        :wait_reason, :requeued_from, :requirement, :cancel_at, :uses,
        coalesce((select value from meta where name = 'epoch'), 0));

-- name: insert_brief
-- rows: as arrays
-- Its brief, kept apart from the hot row.
insert into briefs (serial, sha256, brief, traceparent, title)
select t.serial, :sha256, :brief, :traceparent, :title
from given_rows j cross join tasks t where t.task_id = :task_id;

-- name: traceparent_of
-- row: OptionalText
-- The trace of a task, by its public name.
select b.traceparent as value from tasks t join briefs b on b.serial = t.serial where t.task_id = :task_id;

-- name: key_holders
-- row: KeyHolder
-- The tasks that were last made for some unique keys of a queue: a JSON array of keys.
select u.unique_key, u.serial, t.task_id, t.state, t.attempts, t.updated_at, u.after_end
from json_each(:keys) j cross join unique_keys u on u.queue = :queue and u.unique_key = j.value
  cross join tasks t on t.serial = u.serial;

-- name: keys_of_tasks
-- row: UniqueKey
-- The unique keys that some tasks (a JSON array of serials) were last made for.
select u.serial, u.queue, u.unique_key, u.after_end
from json_each(:serials) j cross join unique_keys u on u.serial = j.value;

-- name: original_keys
-- row: TaskKey
-- The unique keys that some tasks (a JSON array of serials) were enqueued with, whether or not they still hold them.
select k.serial, k.unique_key, k.after_end from json_each(:serials) j cross join task_keys k on k.serial = j.value;

-- name: remember_key
-- rows: as arrays
-- Keep a new task's unique key for a later requeue.
insert into task_keys (serial, unique_key, after_end)
select t.serial, :unique_key, :unique_after from given_rows j cross join tasks t where t.task_id = :task_id;

-- name: hold_unique_key
-- A new task stands for its key from now on, if no other one has taken the place of the one that was read (0: none).
insert into unique_keys (queue, unique_key, serial, after_end)
select :queue, :unique_key, t.serial, :unique_after from tasks t where t.task_id = :task_id
on conflict (queue, unique_key) do update set serial = excluded.serial, after_end = excluded.after_end
where unique_keys.serial = :unique_before;

-- name: free_unique_key
-- A task stands for its key no more, if nobody has taken its place since that was read.
delete from unique_keys where queue = :queue and unique_key = :unique_key and serial = :serial;

-- name: was_in_queue
-- row: Scalar
-- Whether an edit has found a task in a queue.
select serial as value from task_edits where serial = :serial and queue = :queue limit 1;

-- name: insert_dependencies
-- rows: as arrays
-- What it depends on: a JSON array of ids.
insert into task_deps (dependency, dependent)
select d.serial, t.serial
from given_rows j cross join json_each(:dependencies) i cross join tasks d on d.task_id = i.value
  cross join tasks t on t.task_id = :task_id;

-- name: mark_dependencies
-- They have one more dependent each: a JSON array of ids.
update tasks set dependents = dependents + 1, revision = revision + 1
where task_id in (select value from json_each(:dependencies));

-- name: next_ready
-- row: TaskRow
-- The ready tasks of a queue that go first, of those that use nothing: priority, then age, then id.
select t.*, l.kind, l.effect, null as worker, null as key_id, null as claim_key, null as claimed_at,
  null as expires_at, null as hard_expires_at
from tasks t cross join lanes l on l.lane = t.lane
where t.queue = :queue and t.state = 0 and t.due is null and t.uses is null
order by t.priority desc, t.created_at, t.task_id limit :limit;

-- name: next_ready_in_lanes
-- row: TaskRow
-- The same among some lanes: the first of each, then the first of those.
select t.*, l.kind, l.effect, null as worker, null as key_id, null as claim_key, null as claimed_at,
  null as expires_at, null as hard_expires_at
from json_each(:lanes) j
  cross join tasks t on t.serial in (
    select serial from tasks where lane = j.value and state = 0 and due is null and uses is null
    order by priority desc, created_at, task_id limit :limit)
  cross join lanes l on l.lane = t.lane
order by t.priority desc, t.created_at, t.task_id limit :limit;

-- name: passed_over
-- row: Scalar
-- Whether some ready task of a queue is held by others (1), so that claims pass over it. Here nobody holds any.
select 0 as value;

-- name: passed_over_in_lanes
-- row: Scalar
-- The same among some lanes.
select 0 as value;

-- name: save_task
-- A task's row as it shall be, if nobody has changed it since it was read. Every single change of a task is this.
update tasks set state = :state, due = :due, not_before = :not_before, fencing_token = :fencing_token,
  attempts = :attempts, failures = :failures, parks = :parks, children = :children,
  pending_children = :pending_children, pending_deps = :pending_deps, wait_reason = :wait_reason,
  park_reason = :park_reason, parked_by = :parked_by, last_error = :last_error, cancel_reason = :cancel_reason,
  updated_at = :updated_at, revision = :revision
where serial = :serial and revision = :revision - 1;

-- name: edit_task
-- The terms of a task that nobody holds, if nobody has changed it since it was read.
update tasks set queue = :queue, lane = (select lane from lanes where queue = :queue and kind = :kind and effect = :effect),
  priority = :priority, due = :due, not_before = :not_before, cancel_at = :cancel_at, updated_at = :updated_at,
  revision = :revision
where serial = :serial and revision = :revision - 1;

-- name: promote_tasks
-- Ready tasks whose start has come: a JSON array of serials.
update tasks set due = null, revision = revision + 1
where serial in (select value from json_each(:serials)) and state = 0;

-- name: due_in_queue
-- row: TaskRow
-- Ready and parked tasks of a queue that time has come for, soonest due first.
select t.*, l.kind, l.effect, null as worker, null as key_id, null as claim_key, null as claimed_at,
  null as expires_at, null as hard_expires_at
from tasks t cross join lanes l on l.lane = t.lane
where t.queue = :queue and t.due is not null and t.due <= :now order by t.due limit :limit;

-- name: expired_in_queue
-- row: TaskRow
-- Tasks of a queue that nobody holds and that end by themselves, longest ago first.
select t.*, l.kind, l.effect, null as worker, null as key_id, null as claim_key, null as claimed_at,
  null as expires_at, null as hard_expires_at
from tasks t cross join lanes l on l.lane = t.lane
where t.queue = :queue and t.cancel_at is not null and t.state in (0, 2) and t.cancel_at <= :now
order by t.cancel_at limit :limit;

-- name: earliest_due
-- row: Scalar
-- When time next moves something in a queue: a lease, a delay, a park, a task's own end, a limit. Null:
-- nothing waits for time.
select min(value) as value from (
  select (select expires_at from leases where queue = :queue order by expires_at limit 1) as value
  union all
  select (select due from tasks where queue = :queue and due is not null order by due limit 1)
  union all
  select (select cancel_at from tasks
          where queue = :queue and cancel_at is not null and state in (0, 2) order by cancel_at limit 1)
  union all
  select (select due from limit_states where queue = :queue and due is not null order by due limit 1)
) d;

-- name: overdue_queues
-- row: Scalar
-- The queues in which something has fallen due.
select q.queue as value from queues q
where exists (select 1 from leases h where h.queue = q.queue and h.expires_at <= :now)
   or exists (select 1 from tasks t where t.queue = q.queue and t.due is not null and t.due <= :now)
   or exists (select 1 from tasks t where t.queue = q.queue and t.cancel_at is not null and t.state in (0, 2)
              and t.cancel_at <= :now)
   or exists (select 1 from limit_states s where s.queue = q.queue and s.due is not null and s.due <= :now)
order by q.queue;

-- name: awaiting
-- row: HeldBack
-- Tasks that wait for any of some others (a JSON array of serials), with how much of each wait these resolve. (The plus
-- keeps the planner from walking the index of all children.)
select w.serial, sum(w.children) as children, sum(w.dependencies) as dependencies
from (
  select t.parent as serial, 1 as children, 0 as dependencies
  from json_each(:serials) j cross join tasks t on t.serial = j.value where +t.parent is not null
  union all
  select d.dependent, d.is_child, 1 - d.is_child
  from json_each(:serials) j cross join task_deps d on d.dependency = j.value
) w cross join tasks t on t.serial = w.serial and t.state = 2
group by w.serial order by w.serial;

-- name: unfinished_under_root
-- row: Scalar
-- How many tasks of a family have not ended, from its root down. Whatever has ended has nothing unfinished under it.
with recursive ancestor (serial, parent) as (
  select serial, parent from tasks where serial = :serial
  union all select t.serial, t.parent from ancestor a cross join tasks t on t.serial = a.parent
), family (serial) as (
  select serial from ancestor where parent is null
  union all select t.serial from family f cross join tasks t on t.parent = f.serial and t.state < 3
)
select count(*) - 1 as value from family;

-- name: unfinished_under
-- row: Descendant
-- A task's descendants that have not ended, whole generations at a time.
with recursive family as (
  select serial, task_id, queue, state, fencing_token, uses, dependents, children, 1 as generation
  from tasks where parent = :serial and state < 3
  union all
  select t.serial, t.task_id, t.queue, t.state, t.fencing_token, t.uses, t.dependents, t.children, f.generation + 1
  from family f cross join tasks t on t.parent = f.serial and t.state < 3 where f.children > 0
)
select f.serial, f.task_id, f.queue, f.state, f.fencing_token, f.uses, f.dependents, h.worker
from family f left join leases h on h.serial = f.serial
order by f.generation, f.serial;

-- name: cancel_tasks
-- Several tasks that are to be done no more: a JSON array of serials.
update tasks set state = 5, due = null, wait_reason = null, park_reason = null, parked_by = null,
  cancel_reason = :reason, updated_at = :now, revision = revision + 1
where serial in (select value from json_each(:serials)) and state < 3;

-- name: children_of
-- row: OutcomeRow
-- A parent's own and inherited children with their latest successful output, oldest first. As bytes, since damaged
-- outputs may not be valid text.
select t.task_id, l.kind, t.state, cast(r.output as blob) as output, cast(r.error as blob) as error,
  r.sha256, r.result, r.fencing_token, t.serial, t.requeued_from
from (select serial from tasks where parent = :serial
      union all select dependency from task_deps where dependent = :serial and is_child = 1) c
  cross join tasks t on t.serial = c.serial cross join lanes l on l.lane = t.lane
  left join results r on r.result = (select max(result) from results where serial = t.serial and ok = 1)
order by t.serial;

-- name: dependencies_of
-- row: OutcomeRow
-- A dependent's dependencies with their latest successful output.
select t.task_id, l.kind, t.state, cast(r.output as blob) as output, cast(r.error as blob) as error,
  r.sha256, r.result, r.fencing_token, t.serial, t.requeued_from
from task_deps d cross join tasks t on t.serial = d.dependency cross join lanes l on l.lane = t.lane
  left join results r on r.result = (select max(result) from results where serial = t.serial and ok = 1)
where d.dependent = :serial and d.is_child = 0 order by t.serial;

-- name: child_ids
-- row: ListedTask
-- A parent's own and inherited children, oldest first.
select t.serial, t.task_id, t.requeued_from
from (select serial from tasks where parent = :serial
      union all select dependency from task_deps where dependent = :serial and is_child = 1) c
  cross join tasks t on t.serial = c.serial order by t.serial;

-- name: dependency_ids
-- row: ListedTask
-- What a task depends on, oldest first.
select t.serial, t.task_id, t.requeued_from from task_deps d cross join tasks t on t.serial = d.dependency
where d.dependent = :serial and d.is_child = 0 order by t.serial;

-- name: removal_has_begun
-- row: Scalar
-- remembered until: begin_receipt_log
-- Whether retention has ever removed a task (1).
select count(*) as value from (select 1 from receipt_log limit 1) any_day;

-- name: removed_tasks_named
-- row: RemovedTask
-- What stays of some tasks: a JSON array of their ids as they are kept, in hex.
select r.leaf, r.task, r.fencing_token, r.state, r.at, r.sha256, r.removed_on, r.has_own_key, l.queue,
  q.name as queue_name, q.workspace_id, l.kind, null as found_by
from json_each(:tasks) j cross join removed_tasks r on r.task = unhex(j.value)
  cross join lanes l on l.lane = r.lane cross join queues q on q.queue = l.queue
order by r.leaf;

-- name: removed_tasks_keyed
-- row: RemovedTask
-- What was handed in under some idempotency keys, of removed tasks: a JSON array of triples in. Each is a key as it is
-- kept, and the task and token that it names if it is of the form TASK_ID:FENCING_TOKEN.
select r.leaf, r.task, r.fencing_token, r.state, r.at, r.sha256, r.removed_on, r.has_own_key, l.queue,
  q.name as queue_name, q.workspace_id, l.kind, j.value ->> 0 as found_by
from json_each(:keys) j cross join removed_keys k on k.key = unhex(j.value ->> 0)
  cross join removed_tasks r on r.leaf = k.leaf
  cross join lanes l on l.lane = r.lane cross join queues q on q.queue = l.queue
union all
select r.leaf, r.task, r.fencing_token, r.state, r.at, r.sha256, r.removed_on, r.has_own_key, l.queue,
  q.name as queue_name, q.workspace_id, l.kind, null
from json_each(:keys) j cross join removed_tasks r
    on r.task = unhex(j.value ->> 1) and r.fencing_token = j.value ->> 2
  cross join lanes l on l.lane = r.lane cross join queues q on q.queue = l.queue;

-- name: newest_notes
-- row: NoteRow
-- The newest notes about some tasks (a JSON array of serials) and about a queue, oldest first.
select n.note, n.note_id, q.name as queue, t.task_id, n.worker, n.key_id, n.text, n.created_at
from (
  select note from (
    select note from notes where serial in (select value from json_each(:serials))
    order by note desc limit :limit) own
  union all
  select note from (select note from notes where queue = :queue and serial is null order by note desc limit :limit) its
) x cross join notes n on n.note = x.note cross join queues q on q.queue = n.queue left join tasks t on t.serial = n.serial
order by n.note;

-- name: insert_question
-- What a lease's holder asks; `park` says with which park.
insert into questions (question_id, serial, queue, park, fencing_token, worker, key_id, text, answer_schema, asked_at)
values (:question_id, :serial, :queue, :park, :fencing_token, :worker, :key_id, :text, :answer_schema, :now);

-- name: question_numbers_of_task
-- row: Scalar
-- The newest questions about some tasks: a JSON array of serials.
select question as value from questions where serial in (select value from json_each(:serials))
    order by question desc limit :limit;

-- name: each_question
-- row: QuestionRow
-- Questions with their answers, oldest first: a JSON array of their numbers.
select q.question, q.question_id, q.serial, t.task_id, u.name as queue, l.kind, q.park, q.fencing_token, q.worker,
  q.key_id, q.text, q.answer_schema, q.asked_at, q.answer, coalesce(q.answered_by, k.name, q.answer_key) as answered_by,
  q.answered_at, i.input as park_input, coalesce(h.name, i.key_id) as park_answered_by, i.resumed_at as park_ended_at
from json_each(:questions) j cross join questions q on q.question = j.value
  cross join tasks t on t.serial = q.serial cross join queues u on u.queue = q.queue
  cross join lanes l on l.lane = t.lane left join keys k on k.key_id = q.answer_key
  left join task_inputs i on i.serial = q.serial and i.park = q.park left join keys h on h.key_id = i.key_id
order by q.question;

-- name: question_of_park
-- row: Text
-- The question that a task was parked with.
select question_id as value from questions where serial = :serial and park = :park;

-- name: answer_question
-- An answer, if there was none; a park's own is its input, so that `answer` is null. (`is null` would let a planner walk
-- the index of open questions.)
update questions set answer = :answer, answered_by = :answered_by, answer_key = :answer_key, answered_at = :now
where question_id = :question_id and coalesce(answered_at, 0) = 0;

-- name: progress_of
-- row: ProgressRow
-- How far a task's last attempt has told that it is.
select serial, fencing_token, line, fraction, told_at, checkpoint, saved_at from progress where serial = :serial;

-- name: save_progress
-- How far an attempt is.
insert into progress (serial, fencing_token, line, fraction, told_at, checkpoint, saved_at)
values (:serial, :fencing_token, :line, :fraction, :told_at, :checkpoint, :saved_at)
on conflict (serial) do update set fencing_token = excluded.fencing_token, line = excluded.line,
  fraction = excluded.fraction, told_at = excluded.told_at, checkpoint = excluded.checkpoint, saved_at = excluded.saved_at;

-- name: instructions_of
-- row: InstructionsRow
-- The latest instructions of a queue: those for all kinds and those for one kind, or for each (null).
select i.kind, i.version, i.text, i.key_id, i.created_at from instructions i
where i.queue = :queue and (cast(:kind as text) is null or i.kind in ('', :kind))
  and i.version = (select max(version) from instructions l where l.queue = i.queue and l.kind = i.kind)
order by i.kind;

-- name: instructions_shown
-- row: ShownRow
-- Which instructions of a queue a worker has been shown.
select queue, worker, kind, version, shown_at from instructions_shown where queue = :queue and worker = :worker;

-- name: show_instructions
-- A worker is shown a version of some instructions.
insert into instructions_shown (queue, worker, kind, version, shown_at)
values (:queue, :worker, :kind, :version, :shown_at)
on conflict (queue, worker, kind) do update set version = excluded.version, shown_at = excluded.shown_at;

-- name: titles_of
-- row: TitleRow
-- The titles of some tasks (a JSON array of serials), or the beginnings of their briefs for those of an earlier version.
select b.serial, b.title, case when b.title is null then cast(substr(b.brief, 1, 4000) as blob) end as beginning
from json_each(:serials) j cross join briefs b on b.serial = j.value;
