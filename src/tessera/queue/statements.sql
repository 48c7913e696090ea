-- name: job_named
-- row: JobRow
-- Get a model job by id.
select j.job, j.job_id, j.serial, j.fencing_token, j.key_id, j.model, j.status, j.usage, j.cost_usd, j.created_at,
  j.updated_at, j.worker, t.task_id, t.queue
from jobs j cross join tasks t on t.serial = j.serial where j.job_id = :job_id;

-- name: jobs_page
-- row: JobRow
-- List jobs, oldest first. `queues` is a JSON array of numbers. A null filter matches everything.
select j.job, j.job_id, j.serial, j.fencing_token, j.key_id, j.model, j.status, j.usage, j.cost_usd, j.created_at,
  j.updated_at, j.worker, t.task_id, t.queue
from jobs j cross join tasks t on t.serial = j.serial
where j.job > :after and (cast(:serial as bigint) is null or j.serial = :serial)
  and (:queues::text is null or t.queue in (select value::bigint from json_each(:queues)))
order by j.job limit :limit;

-- name: jobs_running
-- row: RunningJobs
-- Count the running jobs of each task in `serials` (a JSON array).
select j.serial, count(*) as jobs from json_each(:serials) s cross join jobs j on j.serial = s.value
where j.status in ('queued', 'in_progress') group by j.serial order by j.serial;

-- name: insert_job
-- Insert a model job.
insert into jobs (job_id, serial, fencing_token, key_id, model, status, usage, cost_usd, created_at, updated_at, worker)
values (:job_id, :serial, :fencing_token, :key_id, :model, :status, :usage, :cost_usd, coalesce(server_now, :created_at),
        coalesce(server_now, :updated_at), :worker);

-- name: update_job
-- Update a job, unless its status has changed since it was read.
update jobs set status = :status, usage = :usage, cost_usd = :cost_usd, updated_at = :now, uncounted = uncounted + 1
where job_id = :job_id and status = :read_status;

-- name: renew_jobs
-- Move a lease's running jobs to its renewal. After an import, a task can also have running jobs of an earlier lease.
update jobs set fencing_token = :fencing_token
where serial = :serial and fencing_token = :replaced and status in ('queued', 'in_progress');

-- name: stop_jobs
-- Ask the running jobs of the tasks in `serials` (a JSON array) to stop.
update jobs set status = 'cancel_requested', updated_at = :now
where serial in integers(:serials) and status in ('queued', 'in_progress');

-- name: insert_lease
-- Insert the lease of a claimed task.
insert into leases (serial, queue, fencing_token, worker, key_id, claim_key, claimed_at, expires_at, hard_expires_at)
values (:serial, :queue, :fencing_token, :worker, :key_id, :claim_key, :claimed_at, :expires_at, :hard_expires_at);

-- name: extend_lease
-- Extend a lease, if its fencing token is still current.
update leases set expires_at = :expires_at where serial = :serial and fencing_token = :fencing_token;

-- name: renew_lease
-- Replace a lease with the next one, if its fencing token is still current.
update leases set fencing_token = :fencing_token, expires_at = :expires_at, hard_expires_at = :hard_expires_at,
  renewed_from = fencing_token, key_id = :key_id, claim_key = :claim_key
where serial = :serial and fencing_token + 1 = :fencing_token;

-- name: lease_renewed_from
-- row: Scalar
-- Get the fencing token that a task's lease was renewed from, or null if it came from a claim.
select renewed_from as value from leases where serial = :serial;

-- name: end_lease
-- Delete a lease, unless it was extended since it was read.
delete from leases where serial = :serial and fencing_token = :fencing_token and expires_at = :expires_at;

-- name: end_leases
-- Delete the leases of the tasks in `serials` (a JSON array).
delete from leases where serial in integers(:serials);

-- name: lapsed_in_queue
-- row: TaskRow
-- List a queue's tasks with expired leases, earliest first.
select t.*, l.kind, l.effect, h.worker, h.key_id, h.claim_key, h.claimed_at, h.expires_at, h.hard_expires_at
from leases h cross join tasks t on t.serial = h.serial cross join lanes l on l.lane = t.lane
where h.queue = :queue and h.expires_at <= :now order by h.expires_at limit :limit;

-- name: slots_of_worker
-- row: Scalar
-- Get the number of slots that a worker last announced, or null.
select (select slots from workers where worker = :worker order by seen_at desc limit 1) as value;

-- name: suspects_of_worker
-- row: HeldSuspect
-- List the tasks that a worker holds and that have lost an earlier lease.
select t.serial, t.task_id, t.queue, t.failures, t.lapse, t.app_attempts, h.claimed_at
from workers w cross join leases h on h.queue = w.queue and h.expires_at > :now and h.worker = w.worker
  cross join tasks t on t.serial = h.serial
where w.worker = :worker and t.lapse is not null order by t.serial;

-- name: step_of_attempt
-- row: Scalar
-- Find a step that succeeded in one attempt of a task.
select number as value from steps
where serial = :serial and attempt = :attempt and is_inherited = 0 and kind <> 'internal' and error is null limit 1;

-- name: tasks_claimed_under
-- row: TaskRow
-- List the tasks leased with an API key (or null) and idempotency key. `queues` is a JSON array.
select t.*, l.kind, l.effect, h.worker, h.key_id, h.claim_key, h.claimed_at, h.expires_at, h.hard_expires_at
from leases h cross join tasks t on t.serial = h.serial cross join lanes l on l.lane = t.lane
where h.claim_key = :claim_key and h.key_id is not distinct from :key_id
  and h.queue in (select value::bigint from json_each(:queues)) order by h.serial;

-- name: inputs_of
-- row: InputRow
-- List a task's resume inputs in order.
select park, input, resumed_at from task_inputs where serial = :serial order by park;

-- name: insert_input
-- Store the input that ends a park.
insert into task_inputs (serial, park, input, key_id, resumed_at) values (:serial, :park, :input, :key_id, :now);

-- name: schema_of_park
-- row: Text
-- Get the JSON Schema for a park's input.
select input_schema as value from park_schemas where serial = :serial and park = :park;

-- name: insert_park_schema
-- Store the JSON Schema for a park's input.
insert into park_schemas (serial, park, input_schema) values (:serial, :park, :input_schema);

-- name: result_keyed
-- row: ResultRow
-- Get the result stored under an idempotency key.
select result, idempotency_key, serial, fencing_token, worker, ok, output, error, sha256, submitted_at, state
from results where idempotency_key = :idempotency_key;

-- name: results_keyed
-- row: ResultRow
-- Get the results stored under the idempotency keys in `keys` (a JSON array).
select result, idempotency_key, serial, fencing_token, worker, ok, output, error, sha256, submitted_at, state
from results where idempotency_key in texts(:keys);

-- name: insert_result
-- Insert a result. It is numbered above the store's epoch, and so above every result from before a restore.
insert into results (result, idempotency_key, serial, fencing_token, worker, ok, output, error, sha256, submitted_at,
                     state)
values (1 + max(coalesce((select max(result) from results), 0),
                coalesce((select value from meta where name = 'epoch'), 0),
                coalesce((select value from meta where name = 'last_result'), 0)),
        :idempotency_key, :serial, :fencing_token, :worker, :ok, :output, :error, :sha256, :submitted_at, :state);

-- name: results_of
-- row: StoredResultRow
-- List a task's results, oldest first. Returns bytes, because corrupt data may not be valid UTF-8.
select result, idempotency_key, fencing_token, worker, ok, cast(output as blob) as output,
  cast(error as blob) as error, sha256, submitted_at
from results where serial = :serial order by result;

-- name: last_results_of
-- row: LastResultRow
-- Get the last result of each task in `serials` (a JSON array), as `results_of` does.
select r.result, r.idempotency_key, r.fencing_token, r.worker, r.ok, cast(r.output as blob) as output,
  cast(r.error as blob) as error, r.sha256, r.submitted_at, r.serial
from json_each(:serials) j cross join results r on r.result = (select max(result) from results where serial = j.value);

-- name: parked_for
-- row: ParkedRow
-- List the parked tasks that an API key may resume, longest parked first, with truncated reasons. `queues` is a JSON
-- array of numbers. Null `kinds` or `effects` match everything. A team's task that is only blocked by another task is
-- left out.
select t.task_id, q.name as queue, l.kind, l.effect, coalesce(k.park, t.parks) as parks,
  substr(t.park_reason, 1, 600) as reason, coalesce(k.asked_at, t.updated_at) as parked_at,
  case when k.park is null then t.due else k.expires_at end as due
from json_each(:queues) j cross join tasks t on t.queue = j.value and t.state = 2 and t.wait_reason = 2
  cross join lanes l on l.lane = t.lane cross join queues q on q.queue = t.queue
  left join task_waits w on w.serial = t.serial and w.suspended_attempt = t.attempts
  left join questions k on k.question = (
    select o.question from questions o where o.serial = w.serial and o.is_withdrawn = 0 and coalesce(o.wait_key, '') <> ''
      and (o.expires_at is null or o.expires_at > t.updated_at) order by o.question limit 1)
where (:kinds is null or l.kind in (select value from json_each(:kinds)))
  and (:effects is null or l.effect in (select value from json_each(:effects)))
  and (:not_by is null or t.parked_by is not :not_by) and (t.due is null or t.due > :now)
  and not exists (
    select 1 from questions b where b.serial = t.serial and b.park = t.parks and b.purpose = 'dependency')
order by t.updated_at, t.serial limit :limit;

-- name: event_from
-- row: EventMark
-- Get the first event at or after a sequence number.
select seq, at from events where seq >= :seq order by seq limit 1;

-- name: last_seq
-- row: Scalar
-- Get the sequence number of the last event.
select max(seq) as value from events;

-- name: events_of_task
-- row: EventRow
-- List a task's events within a range of sequence numbers.
select e.seq, e.at, e.type, q.name as queue, e.task_id, e.worker, e.fencing_token, e.key_id, e.data
from events e left join queues q on q.queue = e.queue
where e.seq >= :first and e.seq < :until and e.task_id = :task_id order by e.seq limit :limit;

-- name: queue_named
-- row: QueueRow
-- remembered until: define_queue, assign_queue, limit_queue, relax_queue, hold_queue, open_held_queues, flag_budgets, retire_queue
-- Get a queue by name.
select * from queues where name = :name;

-- name: queue_numbered
-- row: QueueRow
-- remembered until: define_queue, assign_queue, limit_queue, relax_queue, hold_queue, open_held_queues, flag_budgets, retire_queue
-- Get a queue by number.
select * from queues where queue = :queue;

-- name: all_queues
-- row: QueueRow
-- List all queues by name.
select * from queues order by name;

-- name: queues_page
-- row: QueueRow
-- List queues by name. An empty `workspace_id` selects queues outside any workspace, and null selects all.
select * from queues
where name > :after and (cast(:workspace_id as text) is null or coalesce(workspace_id, '') = :workspace_id)
  and name not like 'tessera.removed-queue.%'
order by name limit :limit;

-- name: next_queue
-- row: Scalar
-- Get the next unused queue number.
select coalesce(max(queue), 0) + 1 as value from queues;

-- name: queue_settings
-- row: Text
-- remembered until: save_queue_settings, clear_settings
-- Get the settings that are not columns of `queues`, as a JSON object by queue number.
select json_group_object(cast(queue as text), json(settings)) as value from queue_settings;

-- name: save_queue_settings
-- Replace a queue's settings that are not columns of `queues`.
insert into queue_settings (queue, settings) values (:queue, :settings)
on conflict (queue) do update set settings = excluded.settings;

-- name: define_queue
-- Create a queue or update its settings.
insert into queues (queue, name, heartbeat_seconds, miss_limit, lease_seconds, max_attempts, backoff_base_seconds,
                    backoff_cap_seconds, weight, paused, max_crashes, pinned_settings)
values (:queue, :name, :heartbeat_seconds, :miss_limit, :lease_seconds, :max_attempts, :backoff_base_seconds,
        :backoff_cap_seconds, :weight, :paused, :max_crashes, :pinned_settings)
on conflict (queue) do update set
  heartbeat_seconds = excluded.heartbeat_seconds, miss_limit = excluded.miss_limit,
  lease_seconds = excluded.lease_seconds, max_attempts = excluded.max_attempts,
  backoff_base_seconds = excluded.backoff_base_seconds, backoff_cap_seconds = excluded.backoff_cap_seconds,
  weight = excluded.weight, paused = excluded.paused, max_crashes = excluded.max_crashes,
  pinned_settings = excluded.pinned_settings;

-- name: start_counts
-- Create the counters of a new queue.
insert into counts (queue) values (:queue);

-- name: change_counts
-- Add one transaction's changes to a queue's counters.
update counts set ready = ready + :ready, leased = leased + :leased, waiting = waiting + :waiting,
  done = done + :done, dead = dead + :dead, cancelled = cancelled + :cancelled
where queue = :queue;

-- name: counts
-- row: CountsRow
-- Get the stored counters of every queue.
select q.name, c.ready, c.leased, c.waiting, c.done, c.dead, c.cancelled
from counts c join queues q on q.queue = c.queue order by q.name;

-- name: backlog
-- row: BacklogRow
-- Count a queue's unfinished tasks. Parked tasks are counted from their index, up to `parked_max`.
select c.ready, c.leased, c.waiting,
  (select count(*) from (select 1 from tasks where queue = :queue and state = 2 and wait_reason = 2 limit :parked_max) p)
    as parked,
  (select count(*) from suspended_tasks z where z.queue = :queue and z.due > :now) as suspended
from counts c where c.queue = :queue;

-- name: outlook
-- row: OutlookRow
-- For each lane of a queue, count the tasks that are parked or wait for a parked task, at any distance and in any queue.
-- Also count its other ready or waiting tasks that have no recipient, up to `limit`.
with recursive blocked (serial, parent, lane) as (
  select t.serial, t.parent, t.lane
  from queues q cross join tasks t on t.queue = q.queue and t.state = 2 and t.wait_reason = 2
  union
  select t.serial, t.parent, t.lane from blocked x cross join tasks t
    on t.serial in (select dependent from task_deps where dependency = x.serial union all select x.parent)
  where t.state = 2
)
select l.kind, l.effect, coalesce(c.blocked, 0) as blocked,
  (select count(*) from (select 1 from tasks t where t.lane = l.lane and t.state in (0, 2)
     and {has_no_recipient(coalesce(t.uses, ''))} and t.serial not in (select serial from blocked) limit :limit) u) as upcoming
from lanes l left join (select lane, count(*) as blocked from blocked group by lane) c on c.lane = l.lane
where l.queue = :queue;

-- name: recount
-- row: CountsRow
-- Count every queue's tasks by state from the `tasks` table. No index covers all tasks of a queue, so a join
-- would read the whole table once per queue. Each queue adds a row without a state, so empty queues are listed.
select (select q.name from queues q where q.queue = s.queue) as name,
  count(*) filter (where s.state = 0) as ready, count(*) filter (where s.state = 1) as leased,
  count(*) filter (where s.state = 2) as waiting, count(*) filter (where s.state = 3) as done,
  count(*) filter (where s.state = 4) as dead, count(*) filter (where s.state = 5) as cancelled
from (select t.queue, t.state from tasks t union all select queue, null from queues) s
group by s.queue having count(*) > count(s.state) order by name;

-- name: health
-- row: HealthRow
-- Get each queue's counts, its number of unprocessed expired leases, and the time its oldest claimable task became
-- claimable. That is the task's last change, or the end of its delay or backoff. No task is claimable before it is
-- created, so for each priority it is enough to check the first task and up to 1,000 tasks created before that one
-- became claimable. The cost therefore grows only with the suspended tasks. For tasks that use resources, see
-- queue/limits/waiting.py.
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
  (select count(*) from leases l where l.queue = q.queue and l.expires_at <= :now) as expired_leases,
  (select count(*) from suspended_tasks z where z.queue = q.queue and z.due > :now) as suspended
from queues q join counts c on c.queue = q.queue order by q.name;

-- name: lane_of
-- row: Scalar
-- remembered until: add_lane
-- Get the lane for a queue, kind and effect class.
select lane as value from lanes where queue = :queue and kind = :kind and effect = :effect;

-- name: lanes_matching
-- row: Text
-- remembered until: add_lane
-- Get the lanes that match a claim's filters, as a JSON array. A null filter matches everything.
select json_group_array(lane) as value from lanes
where queue = :queue
  and (:kinds::text is null or kind in (select value from json_each(:kinds)))
  and (:effects::text is null or effect in (select value::bigint from json_each(:effects)));

-- name: add_lane
-- Create the lane for a new combination of queue, kind and effect class.
insert into lanes (queue, kind, effect) values (:queue, :kind, :effect);

-- name: last_instant
-- row: Scalar
-- Get the latest time that the store has written, in the event log or in `meta`.
select max(value) as value from (
  select value from meta where name = 'last_instant'
  union all select at from (select at from events order by seq desc limit 1) e
) i;

-- name: reaper_last_run
-- row: Scalar
-- Get the time of the reaper's last complete run.
select value from meta where name = 'reaper_last_run';

-- name: append_event
-- Append an event to the event log.
insert into events (at, type, queue, task_id, worker, fencing_token, key_id, data)
values (:at, :type, :queue, :task_id, :worker, :fencing_token, :key_id, :data);

-- name: events_after
-- row: EventRow
-- List the events after a sequence number.
select e.seq, e.at, e.type, q.name as queue, e.task_id, e.worker, e.fencing_token, e.key_id, e.data
from events e left join queues q on q.queue = e.queue
where e.seq > :after order by e.seq limit :limit;

-- name: task_named
-- row: TaskRow
-- Get a task with its lane and lease, by id.
select t.*, l.kind, l.effect, h.worker, h.key_id, h.claim_key, h.claimed_at, h.expires_at, h.hard_expires_at
from tasks t cross join lanes l on l.lane = t.lane left join leases h on h.serial = t.serial
where t.task_id = :task_id;

-- name: task_numbered
-- row: TaskRow
-- Get a task with its lane and lease, by serial.
select t.*, l.kind, l.effect, h.worker, h.key_id, h.claim_key, h.claimed_at, h.expires_at, h.hard_expires_at
from tasks t cross join lanes l on l.lane = t.lane left join leases h on h.serial = t.serial
where t.serial = :serial;

-- name: each_task_named
-- row: TaskRow
-- Get the tasks in `task_ids` (a JSON array) with their lanes and leases.
select t.*, l.kind, l.effect, h.worker, h.key_id, h.claim_key, h.claimed_at, h.expires_at, h.hard_expires_at
from json_each(:task_ids) j cross join tasks t on t.task_id = j.value
  cross join lanes l on l.lane = t.lane left join leases h on h.serial = t.serial;

-- name: each_task_numbered
-- row: TaskRow
-- Get the tasks in `serials` (a JSON array) with their lanes and leases.
select t.*, l.kind, l.effect, h.worker, h.key_id, h.claim_key, h.claimed_at, h.expires_at, h.hard_expires_at
from json_each(:serials) j cross join tasks t on t.serial = j.value::bigint
  cross join lanes l on l.lane = t.lane left join leases h on h.serial = t.serial;

-- name: tasks_named
-- row: NamedTask
-- Get the queue and state of each task in `task_ids` (a JSON array).
select t.serial, t.task_id, t.queue, t.state, q.name as queue_name, q.workspace_id
from json_each(:task_ids) j cross join tasks t on t.task_id = j.value cross join queues q on q.queue = t.queue;

-- name: tasks_page
-- row: TaskRow
-- List all tasks, oldest first.
select t.*, l.kind, l.effect, h.worker, h.key_id, h.claim_key, h.claimed_at, h.expires_at, h.hard_expires_at
from tasks t cross join lanes l on l.lane = t.lane left join leases h on h.serial = t.serial
where t.serial > :after order by t.serial limit :limit;

-- name: tasks_page_of
-- row: TaskRow
-- List tasks by state, kind and queue, oldest first, reading at most one page per lane and state. `states` and
-- `queues` are JSON arrays of numbers. Null `kind` or `queues` match everything.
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
-- Get a task's id by serial.
select task_id as value from tasks where serial = :serial;

-- name: brief_of
-- row: BriefRow
-- Get a task's brief, hash and trace context. Returns bytes, because a corrupt brief may not be valid UTF-8.
select serial, sha256, cast(brief as blob) as brief, traceparent, layout from briefs where serial = :serial;

-- name: brief_before_edits
-- row: BriefRow
-- Get the brief that a task had before it was first edited, if it was.
select e.serial, e.sha256, cast(e.brief as blob) as brief, b.traceparent, b.layout
from task_edits e join briefs b on b.serial = e.serial
where e.serial = :serial and e.brief is not null order by e.edit limit 1;

-- name: briefs_of
-- row: BriefRow
-- Get the briefs of the tasks in `serials` (a JSON array), as bytes.
select serial, sha256, cast(brief as blob) as brief, traceparent, layout
from briefs where serial in (select value from json_each(:serials));

-- name: brief_hash_of
-- row: Text
-- Get a brief's hash without reading the brief.
select sha256 as value from briefs where serial = :serial;

-- name: brief_hashes_of
-- row: BriefHash
-- Get the brief hashes of the tasks in `serials` (a JSON array).
select serial, sha256 from briefs where serial in (select value from json_each(:serials));

-- name: insert_task
-- Insert a task. Its fencing tokens start above the store's epoch, and so above every token from before a restore.
-- The serial is automatic, unless the newest task was erased.
insert into tasks (serial, task_id, queue, lane, state, {TaskFacts}, created_at, updated_at, due, not_before, parent, depth,
                   dependencies, pending_deps, wait_reason, requeued_from, requirement, cancel_at, uses,
                   budget, labels, fencing_token)
values ((select value + 1 from meta where name = 'last_serial' and value >= coalesce((select max(serial) from tasks), 0)),
        :task_id, :queue, (select lane from lanes where queue = :queue and kind = :kind and effect = :effect),
        :state, {:TaskFacts}, :now, :now, :due, :not_before, :parent, :depth, :dependencies, :pending_deps,
        :wait_reason, :requeued_from, :requirement, :cancel_at, :uses, :budget, :labels,
        coalesce((select value from meta where name = 'epoch'), 0));

-- name: insert_brief
-- rows: as arrays
-- Insert a task's brief, which is stored apart from the frequently updated task row.
insert into briefs (serial, sha256, brief, traceparent, layout, title)
select t.serial, :sha256, :brief, :traceparent, :layout, :title
from given_rows j cross join tasks t where t.task_id = :task_id;

-- name: traceparent_of
-- row: OptionalText
-- Get a task's trace context by id.
select b.traceparent as value from tasks t join briefs b on b.serial = t.serial where t.task_id = :task_id;

-- name: key_holders
-- row: KeyHolder
-- Get the latest task created with each unique key in `keys` (a JSON array).
select u.unique_key, u.serial, t.task_id, t.state, t.attempts, t.updated_at, u.after_end
from json_each(:keys) j cross join unique_keys u on u.queue = :queue and u.unique_key = j.value
  cross join tasks t on t.serial = u.serial;

-- name: keys_of_tasks
-- row: UniqueKey
-- Get the unique keys whose latest task is in `serials` (a JSON array).
select u.serial, u.queue, u.unique_key, u.after_end
from json_each(:serials) j cross join unique_keys u on u.serial = j.value;

-- name: original_keys
-- row: TaskKey
-- Get the unique keys that the tasks in `serials` (a JSON array) were enqueued with, even if no longer held.
select k.serial, k.unique_key, k.after_end from json_each(:serials) j cross join task_keys k on k.serial = j.value::bigint;

-- name: remember_key
-- rows: as arrays
-- Keep a new task's unique key for a later requeue.
insert into task_keys (serial, unique_key, after_end)
select t.serial, :unique_key, :unique_after from given_rows j cross join tasks t where t.task_id = :task_id;

-- name: hold_unique_key
-- Give a unique key to a task, if its holder is still `unique_before` (0 for none).
insert into unique_keys (queue, unique_key, serial, after_end)
select :queue, :unique_key, t.serial, :unique_after from tasks t where t.task_id = :task_id
on conflict (queue, unique_key) do update set serial = excluded.serial, after_end = excluded.after_end
where unique_keys.serial = :unique_before;

-- name: free_unique_key
-- Free a unique key, if the task still holds it.
delete from unique_keys where queue = :queue and unique_key = :unique_key and serial = :serial;

-- name: was_in_queue
-- row: Scalar
-- Return a row if the task was in this queue before an edit.
select serial as value from task_edits where serial = :serial and queue = :queue limit 1;

-- name: insert_dependencies
-- rows: as arrays
-- Insert a task's dependencies. `dependencies` is a JSON array of ids.
insert into task_deps (dependency, dependent)
select d.serial, t.serial
from given_rows j cross join json_each(:dependencies) i cross join tasks d on d.task_id = i.value
  cross join tasks t on t.task_id = :task_id;

-- name: mark_dependencies
-- Increment the dependent count of each task in `dependencies` (a JSON array of ids).
update tasks set dependents = dependents + 1, revision = revision + 1
where task_id in texts(:dependencies);

-- name: next_ready
-- row: TaskRow
-- Get a queue's next ready tasks that use no resources, by priority, then age, then id.
select t.*, l.kind, l.effect, null as worker, null as key_id, null as claim_key, null as claimed_at,
  null as expires_at, null as hard_expires_at
from tasks t cross join lanes l on l.lane = t.lane
where t.queue = :queue and t.state = 0 and t.due is null and t.uses is null
order by t.priority desc, t.created_at, t.task_id limit :limit;

-- name: next_ready_in_lanes
-- row: TaskRow
-- Get the next ready tasks that use no resources, by merging the first tasks of each lane in `lanes`.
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
-- Return 1 if claims skip a ready task that another transaction has locked. Always 0 without row locks.
select 0 as value;

-- name: passed_over_in_lanes
-- row: Scalar
-- Like `passed_over`, restricted to `lanes` (a JSON array).
select 0 as value;

-- name: save_task
-- Save a task's row, unless it has changed since it was read. Every transition of a single task uses this.
update tasks set state = :state, due = :due, not_before = :not_before, fencing_token = :fencing_token,
  attempts = :attempts, failures = :failures, parks = :parks, children = :children,
  pending_children = :pending_children, pending_deps = :pending_deps, wait_reason = :wait_reason,
  park_reason = :park_reason, parked_by = :parked_by, last_error = :last_error, cancel_reason = :cancel_reason,
  lapse = :lapse, app_attempts = :app_attempts, updated_at = :updated_at, revision = :revision
where serial = :serial and revision = :revision - 1;

-- name: edit_task
-- Save the edited settings of an unleased task, unless it has changed since it was read. It can no longer be reclaimed.
update tasks set queue = :queue, lane = (select lane from lanes where queue = :queue and kind = :kind and effect = :effect),
  priority = :priority, due = :due, not_before = :not_before, cancel_at = :cancel_at, updated_at = :updated_at,
  uses = :uses, lapse = null, revision = :revision
where serial = :serial and revision = :revision - 1;

-- name: route_task
-- Save who can claim a task, and in which order. The caller also saves or inserts its row.
update tasks set uses = :uses, own_uses = :own_uses, labels = :labels, priority = :priority where task_id = :task_id;

-- name: promote_tasks
-- Make the delayed tasks in `serials` (a JSON array) claimable.
update tasks set due = null, revision = revision + 1
where serial in (select value from json_each(:serials)) and state = 0;

-- name: due_in_queue
-- row: TaskRow
-- List a queue's delayed and parked tasks that are due, earliest first.
select t.*, l.kind, l.effect, null as worker, null as key_id, null as claim_key, null as claimed_at,
  null as expires_at, null as hard_expires_at
from tasks t cross join lanes l on l.lane = t.lane
where t.queue = :queue and t.due is not null and t.due <= :now order by t.due limit :limit;

-- name: expired_in_queue
-- row: TaskRow
-- List a queue's unleased tasks that have passed `cancel_at`, earliest first.
select t.*, l.kind, l.effect, null as worker, null as key_id, null as claim_key, null as claimed_at,
  null as expires_at, null as hard_expires_at
from tasks t cross join lanes l on l.lane = t.lane
where t.queue = :queue and t.cancel_at is not null and t.state in (0, 2) and t.cancel_at <= :now
order by t.cancel_at limit :limit;

-- name: earliest_due
-- row: Scalar
-- Get a queue's next deadline among leases, delays, parks, automatic cancellations and limits, or null.
select min(value) as value from (
  select (select expires_at from leases where queue = :queue order by expires_at limit 1) as value
  union all
  select (select due from tasks where queue = :queue and due is not null order by due limit 1)
  union all
  select (select cancel_at from tasks
          where queue = :queue and cancel_at is not null and state in (0, 2) order by cancel_at limit 1)
  union all
  select (select due from limit_states where queue = :queue and due is not null order by due limit 1)
  union all
  select (select expires_at from held_locks where queue = :queue order by expires_at limit 1)
) d;

-- name: overdue_queues
-- row: Scalar
-- List the queues that have overdue work.
select q.queue as value from queues q
where exists (select 1 from leases h where h.queue = q.queue and h.expires_at <= :now)
   or exists (select 1 from tasks t where t.queue = q.queue and t.due is not null and t.due <= :now)
   or exists (select 1 from tasks t where t.queue = q.queue and t.cancel_at is not null and t.state in (0, 2)
              and t.cancel_at <= :now)
   or exists (select 1 from limit_states s where s.queue = q.queue and s.due is not null and s.due <= :now)
   or exists (select 1 from held_locks k where k.queue = q.queue and k.expires_at <= :now)
order by q.queue;

-- name: awaiting
-- row: HeldBack
-- List the tasks waiting for those in `serials` (a JSON array), with the number of children and dependencies that
-- each has among them. The unary plus stops the planner from scanning the index of all children.
select w.serial, sum(w.children) as children, sum(w.dependencies) as dependencies,
  (select count(*) from task_waits s where s.serial = w.serial and s.suspended_attempt = t.attempts and t.state = 2)
    as is_suspended
from (
  select t.parent as serial, 1 as children, 0 as dependencies
  from json_each(:serials) j cross join tasks t on t.serial = j.value where +t.parent is not null
  union all
  select d.dependent, d.is_child, 1 - d.is_child
  from json_each(:serials) j cross join task_deps d on d.dependency = j.value
) w cross join tasks t on t.serial = w.serial and (t.state = 2 or (t.state < 2 and t.pending_children > 0))
group by w.serial order by w.serial;

-- name: unfinished_under_root
-- row: Scalar
-- Count the unfinished descendants of a task's root. A finished task has no unfinished descendants.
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
-- List a task's unfinished descendants, breadth first.
with recursive family as (
  select serial, task_id, queue, state, fencing_token, uses, dependents, children, labels, 1 as generation
  from tasks where parent = :serial and state < 3
  union all
  select t.serial, t.task_id, t.queue, t.state, t.fencing_token, t.uses, t.dependents, t.children, t.labels, f.generation + 1
  from family f cross join tasks t on t.parent = f.serial and t.state < 3 where f.children > 0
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
  from json_each(:origins) j cross join task_labels x on x.label = :key || '=' || j.value and x.serial > :after
    cross join sent_tasks s on s.serial = x.serial cross join tasks t on t.serial = x.serial and +t.state < 3
  union all
  select t.serial, t.task_id, t.queue, t.state, t.fencing_token, t.uses, t.dependents, t.children, t.labels, f.origin
  from family f cross join tasks t on t.parent = f.serial and t.state < 3 where f.children > 0
)
select f.serial, f.task_id, f.queue, f.state, f.fencing_token, f.uses, f.dependents, h.worker, f.labels, f.origin
from family f left join leases h on h.serial = f.serial
order by f.serial;

-- name: cancel_tasks
-- Cancel the unfinished tasks in `serials` (a JSON array).
update tasks set state = 5, due = null, wait_reason = null, park_reason = null, parked_by = null,
  cancel_reason = :reason, updated_at = :now, revision = revision + 1
where serial in integers(:serials) and state < 3;

-- name: children_of
-- row: OutcomeRow
-- List a task's own and inherited children with their latest successful output, oldest first. Returns bytes, because
-- a corrupt output may not be valid UTF-8. After the first 100 children, omits the outputs beyond a lease's 4 MiB.
select t.task_id, l.kind, t.state, cast(r.output as blob) as output, cast(r.error as blob) as error,
  w.sha256, w.result, w.fencing_token, t.serial, t.requeued_from
from (
  select c.serial, s.result, s.sha256, s.fencing_token,
    count(*) over earlier <= 100 or sum(length(cast(s.output as blob))) over earlier <= 4194304 as fits
  from (select serial from tasks where parent = :serial
        union all select dependency from task_deps where dependent = :serial and is_child = 1) c
    left join results s on s.result = (select max(result) from results where serial = c.serial and ok = 1)
  window earlier as (order by c.serial)
) w cross join tasks t on t.serial = w.serial cross join lanes l on l.lane = t.lane
  left join results r on r.result = case when w.fits then w.result end
order by t.serial;

-- name: original_children
-- row: ListedTask
-- List a page of a task's own and inherited children, each as the first task of its lineage, oldest first.
with recursive earlier (serial, requeued_from) as (
  select t.serial, t.requeued_from
  from (select serial from tasks where parent = :serial and serial > :after
        union all select dependency from task_deps where dependent = :serial and is_child = 1 and dependency > :after) c
    cross join tasks t on t.serial = c.serial
  union select t.serial, t.requeued_from from earlier x cross join tasks t on t.serial = x.requeued_from
)
select t.serial, t.task_id, t.requeued_from
from (select serial from earlier where requeued_from is null and serial > :after order by serial limit :limit) o
  cross join tasks t on t.serial = o.serial
order by t.serial;

-- name: children_numbered
-- row: ChildRow
-- Get the tasks in `serials` (a JSON array), in that order, with the size of their output or their error.
select t.serial, t.task_id, t.queue, l.kind, t.state,
  length(cast(coalesce(r.output, case t.state when 4 then t.last_error when 5 then t.cancel_reason end, '') as blob)) as size
from json_each(:serials) j cross join tasks t on t.serial = j.value cross join lanes l on l.lane = t.lane
  left join results r on r.result = (select max(result) from results where serial = t.serial and ok = 1)
order by j.key;

-- name: child_texts
-- row: ChildText
-- Get the successful result or the error of each task in `serials` (a JSON array), in that order.
select t.serial, cast(r.output as blob) as output, cast(r.error as blob) as error, r.sha256, r.fencing_token,
  case t.state when 4 then t.last_error when 5 then t.cancel_reason end as reason
from json_each(:serials) j cross join tasks t on t.serial = j.value
  left join results r on r.result = (select max(result) from results where serial = t.serial and ok = 1)
order by j.key;

-- name: dependencies_of
-- row: OutcomeRow
-- List a task's dependencies with their latest successful output.
select t.task_id, l.kind, t.state, cast(r.output as blob) as output, cast(r.error as blob) as error,
  r.sha256, r.result, r.fencing_token, t.serial, t.requeued_from
from task_deps d cross join tasks t on t.serial = d.dependency cross join lanes l on l.lane = t.lane
  left join results r on r.result = (select max(result) from results where serial = t.serial and ok = 1)
where d.dependent = :serial and d.is_child = 0 order by t.serial;

-- name: dependents_of
-- row: FailedLink
-- List the tasks that depend on those in `serials` (a JSON array), newest dependency first.
select d.dependent, d.dependency, t.task_id
from json_each(:serials) j cross join tasks t on t.serial = j.value::bigint cross join task_deps d on d.dependency = t.serial
where d.is_child = 0 order by d.dependency desc;

-- name: dependency_questions
-- row: DependencyQuestion
-- List the parks of the tasks in `serials` (a JSON array) that were about a failed dependency.
select q.question_id, q.serial, q.park, q.subject, i.input, i.resumed_at
from json_each(:serials) j cross join questions q on q.serial = j.value::bigint
  left join task_inputs i on i.serial = q.serial and i.park = q.park
where q.purpose = 'dependency' and q.park is not null;

-- name: picked_rival
-- row: Text
-- Get the id of the attempt that has landed in place of a task, or whose pick is final.
select r.change_id as value
from code_changes c cross join code_changes r on r.contest = c.contest and r.change_id <> c.change_id
  cross join tasks t on t.serial = r.serial cross join tasks o on o.serial = c.serial
where c.serial = :serial and t.queue + 0 = o.queue + 0
  and (r.ending = 'landed' or (r.picked_parks = t.parks and t.state + 0 < 2))
order by r.serial limit 1;

-- name: dropped_among
-- row: DroppedAttempt
-- List the dropped attempts among the tasks in `serials` (a JSON array).
select c.serial, (
  select t.task_id from code_changes r cross join tasks t on t.serial = r.serial
  where r.contest = c.contest and r.ending = 'landed' and t.queue + 0 = o.queue + 0 order by r.serial limit 1) as winner_id
from json_each(:serials) j cross join code_changes c on c.serial = j.value::bigint cross join tasks o on o.serial = c.serial
where c.ending = 'dropped';

-- name: round_authors
-- row: RoundAuthor
-- List who ran the agent in each round of the coding tasks in `serials` (a JSON array).
select r.serial, r.key_id, r.worker from json_each(:serials) j cross join code_rounds r on r.serial = j.value::bigint;

-- name: with_python_history
-- row: Scalar
-- List the tasks in `serials` (a JSON array) whose steps a Python task function has recorded.
select t.serial as value from json_each(:serials) j cross join tasks t on t.serial = j.value::bigint
where {has_python_history(t.serial)};

-- name: published_functions
-- row: Text
-- List those of `keys` (a JSON array) that have a record in the store of signatures.
select h.key as value from record_heads h where h.store = :store and h.key in texts(:keys) order by 1;

-- name: ready_kinds
-- row: KindCount
-- Count a queue's ready tasks by kind.
select l.kind, count(*) as tasks from lanes l cross join tasks t on t.lane = l.lane and t.state = 0
where l.queue = :queue group by l.kind;

-- name: kinds_with_python_history
-- row: Text
-- List the kinds of a queue's ready tasks whose steps a Python task function has recorded.
select distinct k.kind as value from lanes k cross join tasks p on p.lane = k.lane and p.state = 0
where k.queue = :queue and {has_python_history(p.serial)};

-- name: blocked_in_queue
-- row: Scalar
-- Count a queue's tasks that the store has parked because of a failed dependency, or that wait for such a task at any
-- distance and in any queue.
with recursive blocked (serial, queue) as (
  select t.serial, t.queue
  from queues q cross join tasks t on t.queue = q.queue and t.state = 2 and t.wait_reason = 2
    cross join questions a on a.serial = t.serial and a.park = t.parks
  where a.purpose = 'dependency' and a.worker is null
  union
  select t.serial, t.queue from blocked x cross join task_deps d on d.dependency = x.serial
    cross join tasks t on t.serial = d.dependent and t.state = 2
)
select count(*) as value from blocked where queue = :queue;

-- name: ready_by_kind
-- row: KindCount
-- Count the ready tasks in each lane of a queue, up to `limit`.
select l.kind, (select count(*) from (select 1 from tasks t where t.lane = l.lane and t.state = 0 limit :limit) u) as tasks
from lanes l where l.queue = :queue;

-- name: kinds_of_workers
-- row: Text
-- List the kinds that each worker of a queue has announced after a time. The text is empty if it claims all kinds.
select coalesce(announced_kinds, '') as value from workers where queue = :queue and seen_at > :after and only_addressed = 0;

-- name: child_ids
-- row: ListedTask
-- List a task's own and inherited children, oldest first.
select serial, task_id, requeued_from from tasks where parent = :serial
union all
select t.serial, t.task_id, t.requeued_from from task_deps d cross join tasks t on t.serial = d.dependency
where d.dependent = :serial and d.is_child = 1
order by 1;

-- name: dependency_ids
-- row: ListedTask
-- List a task's dependencies, oldest first.
select t.serial, t.task_id, t.requeued_from from task_deps d cross join tasks t on t.serial = d.dependency
where d.dependent = :serial and d.is_child = 0 order by t.serial;

-- name: relatives_of_tasks
-- row: RelativeRow
-- List the own and inherited children and the dependencies of the tasks in `serials` (a JSON array), oldest first.
select t.serial, t.task_id, t.requeued_from, t.parent as owner, 1::bigint as is_child
from json_each(:serials) j cross join tasks t on t.parent = j.value::bigint
union all
select t.serial, t.task_id, t.requeued_from, d.dependent, d.is_child
from json_each(:serials) j cross join task_deps d on d.dependent = j.value::bigint cross join tasks t on t.serial = d.dependency
order by 1;

-- name: removal_has_begun
-- row: Scalar
-- remembered until: begin_receipt_log
-- Return 1 if retention has ever removed a task.
select count(*) as value from (select 1 from receipt_log limit 1) any_day;

-- name: removed_tasks_named
-- row: RemovedTask
-- Get the records of removed tasks. `tasks` is a JSON array of packed ids in hex.
select r.leaf, r.task, r.fencing_token, r.state, r.at, r.sha256, r.removed_on, r.has_own_key, l.queue,
  q.name as queue_name, q.workspace_id, l.kind, null as found_by
from json_each(:tasks) j cross join removed_tasks r on r.task = unhex(j.value)
  cross join lanes l on l.lane = r.lane cross join queues q on q.queue = l.queue
order by r.leaf;

-- name: facts_of_removed
-- row: Text
-- What retention has recorded about a removed task, in the format of retention/task_deletion.py.
select owner as value from removed_owners where task_id = :task_id;

-- name: removed_tasks_keyed
-- row: RemovedTask
-- Get the results of removed tasks by idempotency key. `keys` is a JSON array of [key hash, packed id, token], where
-- the last two are set if the key has the form TASK_ID:FENCING_TOKEN.
select r.leaf, r.task, r.fencing_token, r.state, r.at, r.sha256, r.removed_on, r.has_own_key, l.queue,
  q.name as queue_name, q.workspace_id, l.kind, j.value ->> 0 as found_by
from json_rows(:keys) j cross join removed_keys k on k.key = unhex(j.value ->> 0)
  cross join removed_tasks r on r.leaf = k.leaf
  cross join lanes l on l.lane = r.lane cross join queues q on q.queue = l.queue
union all
select r.leaf, r.task, r.fencing_token, r.state, r.at, r.sha256, r.removed_on, r.has_own_key, l.queue,
  q.name as queue_name, q.workspace_id, l.kind, null
from json_rows(:keys) j cross join removed_tasks r
    on r.task = unhex(j.value ->> 1) and r.fencing_token = (j.value ->> 2)::bigint
  cross join lanes l on l.lane = r.lane cross join queues q on q.queue = l.queue;

-- name: newest_notes
-- row: NoteRow
-- List the latest notes on the tasks in `serials` (a JSON array) and on a queue, oldest first.
select n.*, q.name as queue, t.task_id
from (
  select note from (
    select note from notes where serial in integers(:serials)
    order by note desc limit :limit) own
  union all
  select note from (select note from notes where queue = :queue and serial is null order by note desc limit :limit) its
) x cross join notes n on n.note = x.note cross join queues q on q.queue = n.queue left join tasks t on t.serial = n.serial
order by n.note;

-- name: insert_question
-- Insert a question. `park` is the park's number if the question parked its task.
insert into questions (question_id, serial, queue, park, fencing_token, worker, key_id, text, answer_schema, asked_at,
                       purpose, subject)
values (:question_id, :serial, :queue, :park, :fencing_token, :worker, :key_id, :text, :answer_schema, :now,
        :purpose, :subject);

-- name: question_numbers_of_task
-- row: Scalar
-- List the numbers of the latest questions about the tasks in `serials` (a JSON array).
select question as value from questions where serial in (select value from json_each(:serials))
    order by question desc limit :limit;

-- name: each_question
-- row: QuestionRow
-- Get questions with their answers, oldest first. `questions` is a JSON array of numbers.
select q.*, q.question, t.task_id, u.name as queue, l.kind, coalesce(q.answered_by, k.name, q.answer_key) as answered_by,
  i.input as park_input, coalesce(h.name, i.key_id) as park_answered_by, i.resumed_at as park_ended_at
from json_each(:questions) j cross join questions q on q.question = j.value::bigint
  cross join tasks t on t.serial = q.serial cross join queues u on u.queue = q.queue
  cross join lanes l on l.lane = t.lane left join keys k on k.key_id = q.answer_key
  left join task_inputs i on i.serial = q.serial and i.park = q.park left join keys h on h.key_id = i.key_id
order by q.question;

-- name: question_of_park
-- row: ParkQuestion
-- Get the question that a task was parked with.
select question_id, purpose, subject from questions where serial = :serial and is_withdrawn = 0 and park = :park;

-- name: park_question
-- Make an open question the question of a park.
update questions set park = :park where question_id = :question_id;

-- name: answer_question
-- Answer an unanswered question. `answer` is null if the answer is stored as a park's input. `coalesce` is used
-- because `is null` would let the planner scan the index of open questions.
update questions set answer = :answer, answered_by = :answered_by, answer_key = :answer_key, answered_at = :now,
  closed_as = case when purpose = 'general' then null else cast(:closed_as as text) end
where question_id = :question_id and coalesce(answered_at, 0) = 0;

-- name: progress_of
-- row: ProgressRow
-- Get a task's latest progress report and checkpoint.
select serial, fencing_token, line, fraction, told_at, checkpoint, saved_at from progress where serial = :serial;

-- name: save_progress
-- Save a task's progress report and checkpoint.
insert into progress (serial, fencing_token, line, fraction, told_at, checkpoint, saved_at)
values (:serial, :fencing_token, :line, :fraction, :told_at, :checkpoint, :saved_at)
on conflict (serial) do update set fencing_token = excluded.fencing_token, line = excluded.line,
  fraction = excluded.fraction, told_at = excluded.told_at, checkpoint = excluded.checkpoint, saved_at = excluded.saved_at;

-- name: instructions_of
-- row: InstructionsRow
-- Get a queue's latest instructions for all kinds and for `kind`. A null `kind` selects every kind.
select i.kind, i.version, i.text, i.key_id, i.created_at from instructions i
where i.queue = :queue and (cast(:kind as text) is null or i.kind in ('', :kind))
  and i.version = (select max(version) from instructions l where l.queue = i.queue and l.kind = i.kind)
order by i.kind;

-- name: instructions_shown
-- row: ShownRow
-- List the versions of a queue's instructions that a worker has received.
select queue, worker, kind, version, shown_at from instructions_shown where queue = :queue and worker = :worker;

-- name: show_instructions
-- Record that a worker has received a version of the instructions.
insert into instructions_shown (queue, worker, kind, version, shown_at)
values (:queue, :worker, :kind, :version, :shown_at)
on conflict (queue, worker, kind) do update set version = excluded.version, shown_at = excluded.shown_at;

-- name: titles_of
-- row: TitleRow
-- Get the titles of the tasks in `serials` (a JSON array), and the beginnings of their briefs, which identify
-- secrets in the titles. An earlier version may have stored no title.
select b.serial, b.title, cast(substr(b.brief, 1, 4000) as blob) as beginning
from json_each(:serials) j cross join briefs b on b.serial = j.value;

-- name: inherited_dependencies
-- row: Inherited
-- When the tasks in `serials` (a JSON array) are cancelled, list the unfinished tasks that they waited for, with each
-- scheduled task that must now wait for those itself. A requeued task is scheduled if its original is.
with recursive cancelled (serial) as materialized (select value from json_each(:serials)),
originals (heir, task_id, requeued_from) as (
  select t.serial, t.task_id, t.requeued_from
  from cancelled c cross join task_deps d on d.dependency = c.serial cross join tasks t on t.serial = d.dependent
  where t.state = 2 and t.serial not in (select serial from cancelled)
  union select o.heir, t.task_id, t.requeued_from from originals o cross join tasks t on t.serial = o.requeued_from
),
earlier (heir, serial) as (
  select o.heir, o.heir from originals o cross join schedules s on s.name = substr(o.task_id, 1, instr(o.task_id, ':') - 1)
  union select w.heir, d.dependency from earlier w cross join task_deps d on d.dependent = w.serial and d.is_child = 0
  where w.serial = w.heir or w.serial in (select serial from cancelled)
)
select w.heir, w.serial as dependency from earlier w cross join tasks t on t.serial = w.serial
where t.state < 3 and w.serial <> w.heir and w.serial not in (select serial from cancelled)
  and not exists (select 1 from task_deps d where d.dependency = w.serial and d.dependent = w.heir)
order by w.heir, w.serial;

-- name: count_dependencies
-- Increase a task's number of dependencies.
update tasks set dependencies = dependencies + :added, revision = revision + 1 where task_id = :task_id;

-- name: index_label
-- rows: as arrays
-- Record the lane and state of a task under one of its labels.
insert into task_labels (serial, label, lane, state)
select t.serial, :label, t.lane, :state from given_rows j cross join tasks t where t.task_id = :task_id
on conflict (serial, label) do update set lane = excluded.lane, state = excluded.state;

-- name: latest_labelled
-- row: Scalar
-- List the serials of the newest tasks with a label before the serial `last`. Filters as in `latest_tasks_of`.
select i.value from lanes a cross join json_each(:states) s cross join json_each((
  select json_group_array(y.serial) from (
    select serial from task_labels where label = :label and lane = a.lane and state = s.value and serial < :last
    order by serial desc limit :limit) y)) i
where (:kind is null or a.kind = :kind) and (:effect is null or a.effect = :effect)
  and (:queues is null or a.queue in (select value from json_each(:queues)))
order by i.value desc limit :limit;

-- name: earliest_labelled
-- row: Scalar
-- List the serials of the oldest tasks with a label after the serial `last`. Filters as in `latest_tasks_of`.
select i.value from lanes a cross join json_each(:states) s cross join json_each((
  select json_group_array(y.serial) from (
    select serial from task_labels where label = :label and lane = a.lane and state = s.value and serial > :last
    order by serial limit :limit) y)) i
where (:kind is null or a.kind = :kind) and (:effect is null or a.effect = :effect)
  and (:queues is null or a.queue in (select value from json_each(:queues)))
order by i.value limit :limit;

-- name: count_labelled
-- row: Scalar
-- Count the tasks with a label, using only the index. Filters as in `latest_tasks_of`.
select count(*) as value from lanes a cross join json_each(:states) s on true
  cross join task_labels x on x.label = :label and x.lane = a.lane and x.state = s.value::bigint
where (:kind::text is null or a.kind = :kind) and (:effect::bigint is null or a.effect = :effect)
  and (:queues::text is null or a.queue in (select value::bigint from json_each(:queues)));

-- name: has_old_chains
-- row: Scalar
-- Return 1 if a conversion is unfinished, or an old landing is newer than the last conversion. Only the newest
-- task of each state is read. A workflow's landing has a parent. An unfinished import converts its own tasks.
select count(*) as value from meta m
where m.name in ('converting_after', 'converted_until')
  and (m.name = 'converting_after' or exists (
    select 1 from queues q cross join lanes l on l.queue = q.queue and l.kind = 'land'
      cross join (select 0 as state union all select 1 union all select 2 union all select 3 union all select 4) s on true
      cross join tasks t on t.serial = (select max(n.serial) from tasks n where n.lane = l.lane and n.state = s.state)
    where q.name like '%.landing' and t.serial > m.value and t.parent is null and t.requeued_from is null))
  and not exists (select 1 from queues q where q.paused > 1 and q.name like '%.landing');

-- name: lineages_of
-- row: Member
-- Get the lineages of the tasks in `serials` (a JSON array), oldest first. Omits tasks that were never requeued.
with recursive earlier (serial, requeued_from) as (
  select t.serial, t.requeued_from from json_each(:serials) j cross join tasks t on t.serial = j.value::bigint
  union select t.serial, t.requeued_from from earlier x cross join tasks t on t.serial = x.requeued_from
), later (origin, serial) as (
  select x.serial, t.serial from earlier x cross join tasks t on t.requeued_from = x.serial where x.requeued_from is null
  union all select l.origin, t.serial from later l cross join tasks t on t.requeued_from = l.serial
)
select m.origin, t.serial, t.task_id, t.queue, t.state, t.updated_at, t.dependencies,
  (select count(*) from code_changes c where c.serial = t.serial and (t.state <> 3 or c.ending is not null)) as holds_change
from (select origin, serial from later union select origin, origin from later) m
  cross join tasks t on t.serial = m.serial
order by t.serial;

-- name: requirement_like
-- row: RequirementRow
-- remembered until: add_requirement
-- Find a queue's requirement with exactly this role and set of capabilities.
select * from requirements where queue = :queue and role_id = :role_id and capabilities = :capabilities;

-- name: next_requirement
-- row: Scalar
-- Return the next unused requirement number.
select coalesce(max(requirement), 0) + 1 as value from requirements;

-- name: requirement_numbered
-- row: RequirementRow
-- remembered until: add_requirement
-- Find a requirement by the number that tasks refer to it by.
select * from requirements where requirement = :requirement;

-- name: add_requirement
-- Insert a requirement: a role and set of capabilities that tasks in a queue need.
insert into requirements (requirement, queue, role_id, capabilities)
values (:requirement, :queue, :role_id, :capabilities);

-- name: steps_keyed
-- row: Text
-- List the keys in `keys` (a JSON array) that a task has recorded.
select s.key as value from json_each(:keys) j
  cross join steps s on s.serial = (select serial from tasks where task_id = :task_id) and s.key = j.value;

-- name: add_sent_tasks
-- Put tasks on their senders' lists, unless they are on one. `rows` is a JSON array of [task id, sender].
insert into sent_tasks (serial, sender)
select (select t.serial from tasks t where t.task_id = j.value ->> 0), j.value ->> 1 from json_rows(:rows) j where true
on conflict (serial) do nothing;

-- name: replace_sent_tasks
-- Replace requeued tasks on their senders' lists with their successors in `task_ids` (a JSON array).
update sent_tasks set serial = t.serial from tasks t where t.task_id in texts(:task_ids) and sent_tasks.serial = t.requeued_from + 0;

-- name: sent_among
-- row: SentRow
-- Get the tasks in `serials` (a JSON array) that are on a sender's list.
select serial, sender from sent_tasks where serial in integers(:serials) order by serial;

-- name: unlink_dependencies
-- Delete replaced dependencies. `links` is a JSON array of [dependency, dependent].
delete from task_deps where (dependency, dependent) in (select value ->> 0, value ->> 1 from json_each(:links));

-- name: count_links
-- Recount the relatives of the tasks in `task_ids` (a JSON array) after their links have changed.
update tasks set revision = revision + 1,
  children = (select count(*) from tasks c where c.parent = tasks.serial)
    + (select count(*) from task_deps d where d.dependent = tasks.serial and d.is_child = 1),
  dependencies = (select count(*) from task_deps d where d.dependent = tasks.serial and d.is_child = 0),
  dependents = (select count(*) from task_deps d where d.dependency = tasks.serial)
where task_id in texts(:task_ids);

-- name: latest_tasks_of
-- row: TaskRow
-- The newest tasks before a serial, filtered by states, kind, effect class and queues (null matches all).
-- Each lane contributes at most `limit` rows. `states` and `queues` are JSON arrays of numbers.
-- Tasks that are suspended at the time `awake_at` are omitted, unless it is null.
select t.*, l.kind, l.effect, h.worker, h.key_id, h.claim_key, h.claimed_at, h.expires_at, h.hard_expires_at
from tasks t cross join lanes l on l.lane = t.lane left join leases h on h.serial = t.serial
where t.serial in (
  select i.value from lanes a cross join json_each(:states) s cross join json_each((
    select json_group_array(y.serial) from (
      select serial from tasks where lane = a.lane and state = s.value and serial < :before
        and (:awake_at is null
          or coalesce((select z.due from suspended_tasks z where z.serial = tasks.serial), 0) <= :awake_at)
      order by serial desc limit :limit) y)) i
  where (:kind is null or a.kind = :kind) and (:effect is null or a.effect = :effect)
    and (:queues is null or a.queue in (select value from json_each(:queues))))
order by t.serial desc limit :limit;

-- name: earliest_tasks_of
-- row: TaskRow
-- The oldest tasks after a serial, filtered by states, kind, effect class and queues (null matches all). Each
-- lane contributes at most `limit` rows. `states` and `queues` are JSON arrays of numbers.
select t.*, l.kind, l.effect, h.worker, h.key_id, h.claim_key, h.claimed_at, h.expires_at, h.hard_expires_at
from tasks t cross join lanes l on l.lane = t.lane left join leases h on h.serial = t.serial
where t.serial in (
  select i.value from lanes a cross join json_each(:states) s cross join json_each((
    select json_group_array(y.serial) from (
      select serial from tasks where lane = a.lane and state = s.value and serial > :after
        and (:awake_at is null
          or coalesce((select z.due from suspended_tasks z where z.serial = tasks.serial), 0) <= :awake_at)
      order by serial limit :limit) y)) i
  where (:kind is null or a.kind = :kind) and (:effect is null or a.effect = :effect)
    and (:queues is null or a.queue in (select value from json_each(:queues))))
order by t.serial limit :limit;
