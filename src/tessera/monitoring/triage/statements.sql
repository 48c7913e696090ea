-- name: latest_tasks
-- row: TaskRow
-- The newest tasks with a serial below `before`.
select t.*, l.kind, l.effect, h.worker, h.key_id, h.claim_key, h.claimed_at, h.expires_at, h.hard_expires_at
from tasks t cross join lanes l on l.lane = t.lane left join leases h on h.serial = t.serial
where t.serial < :before order by t.serial desc limit :limit;

-- name: tasks_with_prefix
-- row: TaskRow
-- Tasks whose id starts with a prefix, in id order, after the task with serial `after`. Filters as in `latest_tasks_of`.
-- Every character of an id sorts before `~`.
select t.*, l.kind, l.effect, h.worker, h.key_id, h.claim_key, h.claimed_at, h.expires_at, h.hard_expires_at
from tasks t cross join lanes l on l.lane = t.lane left join leases h on h.serial = t.serial
where t.task_id >= max(:prefix, coalesce((select task_id from tasks where serial = :after), ''))
  and t.task_id < :prefix || '~' and t.serial <> :after and t.state in (select value from json_each(:states))
  and (:kind is null or l.kind = :kind) and (:effect is null or l.effect = :effect)
  and (:queues is null or l.queue in (select value from json_each(:queues)))
order by t.task_id limit :limit;

-- name: count_tasks_of
-- row: Scalar
-- Count tasks by states, kind, effect class and queues, using only the index.
select count(*) as value
from lanes a cross join json_each(:states) s on true cross join tasks t on t.lane = a.lane and t.state = s.value::bigint
where (:kind::text is null or a.kind = :kind) and (:effect::bigint is null or a.effect = :effect)
  and (:queues::text is null or a.queue in (select value::bigint from json_each(:queues)));

-- name: last_outputs
-- row: TextOfTask
-- The last submitted output of each task in the JSON array `serials`.
select r.serial, cast(r.output as blob) as text
from json_each(:serials) j
  cross join results r on r.result = (select max(result) from results where serial = j.value::bigint);

-- name: short_outputs
-- row: TextOfTask
-- The last submitted output of each task in the JSON array `serials`, unless it is larger than `bytes`.
select r.serial, cast(r.output as blob) as text
from json_each(:serials) j
  cross join results r on r.result = (select max(result) from results where serial = j.value::bigint)
where length(cast(r.output as blob)) <= :bytes;

-- name: last_workers
-- row: WorkerOfTask
-- The worker of the last result of each task in the JSON array `serials`.
select r.serial, r.worker
from json_each(:serials) j
  cross join results r on r.result = (select max(result) from results where serial = j.value::bigint);

-- name: events_of_type
-- row: EventRow
-- The latest events of one type within a range of sequence numbers.
select e.seq, e.at, e.type, q.name as queue, e.task_id, e.worker, e.fencing_token, e.key_id, e.data
from events e left join queues q on q.queue = e.queue
where e.seq >= :first and e.seq < :until and e.type = :type order by e.seq desc limit :limit;

-- name: events_of_change
-- row: EventRow
-- The events within a range of sequence numbers whose data contains a change id.
select e.seq, e.at, e.type, q.name as queue, e.task_id, e.worker, e.fencing_token, e.key_id, e.data
from events e left join queues q on q.queue = e.queue
where e.seq >= :first and e.seq < :until and e.data like :pattern order by e.seq;

-- name: keep_edit
-- Save a task's values before an edit.
insert into task_edits (
  change_id, serial, key_id, edited_at, queue, priority, not_before, cancel_at, attempts, sha256, brief, title)
select :change_id, b.serial, :key_id, :now, :queue, :priority, :not_before, :cancel_at, :attempts, b.sha256,
  case when :with_brief = 1 then b.brief end, case when :with_brief = 1 then b.title end
from briefs b where b.serial = :serial;

-- name: edits_of_change
-- row: EditRow
-- The values that a change replaced, for the tasks in the JSON array `serials`. Later edits are ignored if
-- the task is back to its state before the first of them, and its title to that before the first one that
-- changed the brief. Changes of `not_before` count only since the last claim.
select e.*,
  (select count(*) from task_edits l join tasks t on t.serial = l.serial join briefs b on b.serial = l.serial
   where l.serial = e.serial and (
     l.edit = (select min(n.edit) from task_edits n where n.serial = e.serial and n.edit > e.edit)
       and (l.queue, l.priority, l.cancel_at, l.sha256) is distinct from (t.queue, t.priority, t.cancel_at, b.sha256)
     or l.edit = (
         select min(n.edit) from task_edits n
         where n.serial = e.serial and n.edit > e.edit and coalesce(n.attempts, t.attempts) = t.attempts)
       and l.not_before is distinct from t.not_before
     or l.edit = (
         select min(n.edit) from task_edits n where n.serial = e.serial and n.edit > e.edit and n.brief is not null)
       and l.title is distinct from b.title
   )) as edited_since
from json_each(:serials) j cross join task_edits e on e.serial = j.value::bigint and e.change_id = :change_id;

-- name: edit_brief
-- Replace a task's brief and title.
update briefs set sha256 = :sha256, brief = :brief, title = :title where serial = :serial;

-- name: has_handover
-- row: HasHandover
-- Check whether a task has notes and questions.
select (select count(*) from (select 1 from notes where serial = :serial limit 1) n) as notes,
  (select count(*) from (select 1 from questions where serial = :serial limit 1) q) as questions;

-- name: move_notes
-- Move a task's notes to another queue.
update notes set queue = :queue where serial = :serial;

-- name: move_questions
-- Move a task's questions to another queue.
update questions set queue = :queue where serial = :serial;

-- name: latest_job_costs
-- row: JobCost
-- The newest model jobs in a period, with their costs and workers. Null `queues` matches all.
select j.job, j.model, j.usage, j.cost_usd, j.created_at, q.name as queue, coalesce(j.worker, h.worker, (
    select r.worker from results r where r.serial = j.serial and r.fencing_token = j.fencing_token limit 1)) as worker,
  t.labels
from jobs j cross join tasks t on t.serial = j.serial cross join queues q on q.queue = t.queue
  left join leases h on h.serial = j.serial and h.fencing_token = j.fencing_token
where j.created_at >= :since and j.created_at < :until
  and (:queues is null or t.queue in (select value from json_each(:queues)))
order by j.created_at desc, j.job desc limit :limit;

-- name: costs_of_removed
-- row: DailyCost
-- The daily job costs of removed tasks, starting at day `since`. Null `queues` matches all.
select c.day, q.name as queue, c.worker, c.model, c.jobs, c.unpriced, c.cost_usd, c.labels
from (select day, queue, worker, model, jobs, unpriced, cost_usd, '' as labels from removed_costs
  union all select day, queue, worker, model, jobs, unpriced, cost_usd, labels from removed_label_costs) c
  cross join queues q on q.queue = c.queue
where c.day >= :since and (:queues::text is null or c.queue in integers(:queues))
order by c.day desc, c.queue, c.worker, c.model;

-- name: alerted_with_cause
-- row: Scalar
-- The tasks in the JSON array `serials` that belong to the open alert about a cause.
select m.serial as value from alerts a cross join alert_tasks m on m.alert_id = a.alert_id
where a.subject = 'dead ' || :cause and a.closed_at is null and m.serial in integers(:serials);

-- name: notes_of_tasks
-- row: TextOfTask
-- The notes on the tasks in the JSON array `serials`.
select n.serial, cast(n.text as blob) as text from json_each(:serials) j cross join notes n on n.serial = j.value::bigint;

-- name: done_by_minute
-- row: DoneInMinute
-- Count successful submits per queue and minute within a range of sequence numbers.
select q.name as queue, e.at / 60000000 as minute, count(*) as number
from events e join queues q on q.queue = e.queue
where e.seq > :after and e.seq <= :until and e.type = :submitted
  and e.data like :succeeded group by q.name, e.at / 60000000;

-- name: latest_dead
-- row: DeadTask
-- The newest dead tasks before a serial, in the queues of a JSON array. Null `queues` matches all.
select t.serial, t.task_id, t.queue, t.updated_at, t.last_error, t.cancel_reason,
  coalesce(t.requeued_from,
    (select r.serial from tasks r where r.requeued_from = t.serial and r.requeued_from is not null limit 1)) as related
from tasks t where t.serial in (
  select i.value from lanes a cross join json_each((
    select json_group_array(y.serial) from (
      select serial from tasks where lane = a.lane and state = 4 and serial < :before order by serial desc limit :limit) y)) i
  where :queues is null or a.queue in (select value from json_each(:queues)))
order by t.serial desc limit :limit;

-- name: handled_tasks
-- row: HandledTasks
-- Count the dead or cancelled tasks that were dismissed or belong to a lineage, among the newest of each lane and
-- state. A null filter matches all. A task has its own row if only its whole lineage shows whether it was replaced.
select name, state, is_replaced, is_dismissed,
  case when is_replaced = 0 and coalesce(requeued_from, next_state) is not null then serial end as undecided,
  count(*) as number
from (
  select q.name, t.serial, t.state, t.requeued_from, r.state as next_state,
    case when r.state <> 5 or r.state = t.state then 1 else 0 end as is_replaced,
    case when t.state = 4 and t.cancel_reason is not null then 1 else 0 end as is_dismissed
  from lanes a cross join queues q on q.queue = a.queue cross join json_each(:states) s cross join json_each((
      select json_group_array(y.serial) from (
        select serial from tasks where lane = a.lane and state = s.value order by serial desc limit :limit) y)) i
    cross join tasks t on t.serial = i.value
    left join tasks r on r.serial = (
      select n.serial from tasks n where n.requeued_from = t.serial and n.requeued_from is not null limit 1)
  where s.value in (4, 5)
    and (:kind is null or a.kind = :kind) and (:effect is null or a.effect = :effect)
    and (:queues is null or a.queue in (select value from json_each(:queues)))
    and (:label is null or exists (select 1 from task_labels x where x.serial = t.serial and x.label = :label))) f
where is_dismissed = 1 or coalesce(requeued_from, next_state) is not null
group by 1, 2, 3, 4, 5;

-- name: queues_with_events
-- row: QueueMark
-- The last event of each queue within a range of sequence numbers. Events without a queue have no name.
select q.name, max(e.seq) as mark from events e left join queues q on q.queue = e.queue
where e.seq > :after and e.seq <= :until group by q.name;

-- name: timed_pauses_of_queues
-- row: QueueMark
-- The end of each pause that applies to a whole queue.
select q.name, s.paused_until as mark
from queues q cross join limit_states s on s.queue = q.queue and s.resource = '' and s.kind = ''
where s.paused_until > :now;

-- name: marks_of_running
-- row: QueueMark
-- For each queue with leases, a number that changes when a worker reports progress, a transcript entry or a step.
select q.name, cast(sum(
    coalesce(p.told_at, 0) % 1000000007 + coalesce(p.saved_at, 0) % 1000000007
    + coalesce((select max(position) from transcripts where serial = h.serial), 0)
    + coalesce((select max(number) from steps where serial = h.serial), 0)) as bigint) as mark
from queues q cross join leases h on h.queue = q.queue left join progress p on p.serial = h.serial
group by q.name;

-- name: extras_of_tasks
-- row: TaskExtras
-- The parent and the reasons of each task whose id is in the JSON array `task_ids`.
select t.serial, t.task_id, t.children, p.task_id as parent_id, t.last_error, t.park_reason, t.cancel_reason
from json_each(:task_ids) j cross join tasks t on t.task_id = j.value left join tasks p on p.serial = t.parent;

-- name: failed_inputs
-- row: FailedInput
-- For each task whose id is in the JSON array `task_ids`, the serial of a dead child or dependency that was neither
-- requeued nor dismissed.
select t.serial, t.task_id, l.kind, t.depth + t.children + t.dependencies + t.dependents as links,
  coalesce(
    (select c.serial from tasks c
     where c.parent = t.serial and c.parent is not null and c.state = 4 and c.cancel_reason is null
       and not exists (select 1 from tasks r where r.requeued_from = c.serial and r.requeued_from is not null)
     order by c.serial limit 1),
    (select c.serial from task_deps d cross join tasks c on c.serial = d.dependency
     where t.dependencies > 0 and d.dependent = t.serial and c.state = 4 and c.cancel_reason is null
       and not exists (select 1 from tasks r where r.requeued_from = c.serial and r.requeued_from is not null)
     order by d.dependency limit 1)) as failed_input
from json_each(:task_ids) j cross join tasks t on t.task_id = j.value cross join lanes l on l.lane = t.lane;

-- name: announce_worker
-- Record that a worker serves a queue.
insert into workers (worker, queue, slots, announced_kinds, announced_versions, only_addressed, seen_at)
values (:worker, :queue, :slots, :kinds, :versions, :only_addressed, :now)
on conflict (worker, queue) do update
set slots = excluded.slots, announced_kinds = excluded.announced_kinds, announced_versions = excluded.announced_versions,
  only_addressed = excluded.only_addressed, seen_at = excluded.seen_at;

-- name: forget_workers
-- Delete old announcements.
delete from workers where seen_at < :before;

-- name: announcements
-- row: Announcement
-- List the announcements of workers, latest first.
select w.worker, q.name as queue, w.seen_at from workers w cross join queues q on q.queue = w.queue
where w.seen_at >= :since order by w.seen_at desc limit :limit;

-- name: running_workers
-- row: RunningAnnouncement
-- List the announcements after a time, latest first. Null `queues` matches all.
select w.worker, q.name as queue, w.seen_at, w.announced_versions as versions, w.only_addressed
from workers w cross join queues q on q.queue = w.queue
where w.seen_at > :after and (:queues::text is null or w.queue in integers(:queues))
order by w.seen_at desc limit :limit;

-- name: worker_addresses
-- row: AnnouncedAddress
-- List the addresses that workers have announced after a time.
select name, value as seen_at from meta
where name > 'worker_address ' and name < 'worker_address!' and value > :after order by name;

-- name: forget_worker_addresses
-- Delete old announcements of addresses.
delete from meta where name > 'worker_address ' and name < 'worker_address!' and value < :before;

-- name: announce_agent
-- Record the state of an agent that has joined a queue.
insert into joined_agents (queue, name, machine, pid, program, state, directory, takes_tasks, problem, seen_at)
values (:queue, :name, :machine, :pid, :program, :state, :directory, :takes_tasks, :problem, :now)
on conflict (queue, name, machine) do update set pid = excluded.pid, program = excluded.program, state = excluded.state,
  directory = excluded.directory, takes_tasks = excluded.takes_tasks, problem = excluded.problem, seen_at = excluded.seen_at;

-- name: forget_agents
-- Delete the old reports of agents.
delete from joined_agents where seen_at < :before;

-- name: joined_agents
-- row: AgentReport
-- List the reports of agents, latest first. Null `queues` matches all.
select q.name as queue, a.name, a.machine, a.pid, a.program, a.state, a.directory, a.takes_tasks, a.problem, a.seen_at
from joined_agents a cross join queues q on q.queue = a.queue
where a.seen_at >= :since and (:queues::text is null or a.queue in integers(:queues))
order by a.seen_at desc limit :limit;

-- name: workflow_usage
-- row: ModelUsage
-- Add up the model jobs of a task, its requeues and their descendants, by model and queue.
with recursive found (serial) as (
  select :serial
  union select t.serial from found f cross join tasks t on t.parent = f.serial or t.requeued_from = f.serial
)
select j.model, t.queue, coalesce(sum(j.cost_usd), 0) as cost_usd,
  json_group_array(json(j.usage)) as usages, count(*) - count(j.cost_usd) as unpriced
from found f cross join jobs j on j.serial = f.serial cross join tasks t on t.serial = f.serial
group by j.model, t.queue order by j.model;

-- name: labelled_job_costs
-- row: JobCost
-- The rows of `latest_job_costs` for the tasks that have all labels in the JSON array `labels`.
select j.job, j.model, j.usage, j.cost_usd, j.created_at, q.name as queue, coalesce(j.worker, h.worker, (
    select r.worker from results r where r.serial = j.serial and r.fencing_token = j.fencing_token limit 1)) as worker,
  t.labels
from (
  select x.serial from json_each(:labels) w cross join task_labels x on x.label = w.value
  group by x.serial having count(*) = json_array_length(:labels::json)) m
  cross join jobs j on j.serial = m.serial cross join tasks t on t.serial = m.serial cross join queues q on q.queue = t.queue
  left join leases h on h.serial = j.serial and h.fencing_token = j.fencing_token
where j.created_at >= :since and j.created_at < :until
  and (:queues::text is null or t.queue in (select value::bigint from json_each(:queues)))
order by j.job desc limit :limit;

-- name: count_suspended
-- row: Scalar
-- Count the ready tasks that are shown as waiting, by kind, effect class, queues and label (null matches all).
select count(*) as value
from queues q cross join suspended_tasks z on z.queue = q.queue and z.due > :now cross join lanes a on a.lane = z.lane
where (:kind::text is null or a.kind = :kind) and (:effect::bigint is null or a.effect = :effect)
  and (:queues::text is null or q.queue in (select value::bigint from json_each(:queues)))
  and (:label::text is null or exists (select 1 from task_labels x where x.serial = z.serial and x.label = :label));

-- name: suspended_page
-- row: Scalar
-- A page of the tasks of `count_suspended`, in the order of their serials multiplied by `direction` (1 or -1).
select z.serial as value
from queues q cross join suspended_tasks z on z.queue = q.queue and z.due > :now cross join lanes a on a.lane = z.lane
where (:kind::text is null or a.kind = :kind) and (:effect::bigint is null or a.effect = :effect)
  and (:queues::text is null or q.queue in (select value::bigint from json_each(:queues)))
  and (:label::text is null or exists (select 1 from task_labels x where x.serial = z.serial and x.label = :label))
  and z.serial * :direction > :after
order by z.serial * :direction limit :limit;

-- name: run_costs
-- row: RunCost
-- For each task in the JSON array `serials`, add up the model jobs of the task, its requeues and their descendants.
with recursive found (origin, serial) as (
  select value, value from json_each(:serials)
  union select f.origin, t.serial from found f cross join tasks t on t.parent = f.serial or t.requeued_from = f.serial
)
select f.origin, coalesce(sum(j.cost_usd), 0) as cost_usd, count(*) - count(j.cost_usd) as unpriced
from found f cross join jobs j on j.serial = f.serial
  cross join tasks t on t.serial = f.serial
where (:queues is null or t.queue in (select value from json_each(:queues)))
group by f.origin;

-- name: costliest_runs
-- row: RunCost
-- Add up the newest `jobs` model jobs of a period by run. A run is named by the oldest task in `queues` among the
-- ancestors and predecessors of a job's task.
with recursive spent (serial, cost_usd, unpriced) as (
  select serial, sum(cost_usd), count(*) - count(cost_usd) from (
    select j.serial, j.cost_usd from jobs j cross join tasks t on t.serial = j.serial
    where j.created_at >= :since and j.created_at < :until
      and (:queues is null or t.queue in (select value from json_each(:queues)))
    order by j.created_at desc, j.job desc limit :jobs) newest
  group by serial
), line (spender, serial, cost_usd, unpriced) as (
  select serial, serial, cost_usd, unpriced from spent
  union all select l.spender, u.serial, l.cost_usd, l.unpriced
  from line l cross join tasks t on t.serial = l.serial
    cross join tasks u on u.serial = coalesce(t.requeued_from, t.parent)
  where (:queues is null or u.queue in (select value from json_each(:queues)))
)
select origin, coalesce(sum(cost_usd), 0) as cost_usd, cast(sum(unpriced) as bigint) as unpriced
from (select min(serial) as origin, cost_usd, unpriced from line group by spender, cost_usd, unpriced) runs
group by origin order by 2 desc, 3 desc, 1 limit :limit;

-- name: failure_outputs
-- row: TextOfTask
-- The start of the output that came with the last error of each task in the JSON array `serials`.
select r.serial, substr(cast(r.output as blob), 1, 100) as text
from json_each(:serials) j cross join tasks t on t.serial = j.value
  cross join results r on r.result = (select max(result) from results where serial = j.value)
where r.error = t.last_error and substr(r.output, 1, 1) = '{';

-- name: unfinished_in_workflow
-- row: WorkflowMember
-- List the unfinished tasks among a task, its requeues and their descendants, oldest first.
with recursive found (serial) as (
  select :serial
  union select t.serial from found f cross join tasks t on t.parent = f.serial or t.requeued_from = f.serial
)
select t.serial, (select min(w.resource) from places w where w.serial = t.serial and w.is_waiting = 1 and w.due_at > :overdue) as resource
from found f cross join tasks t on t.serial = f.serial
where t.state < 3 and t.serial > :after and (:queues is null or t.queue in (select value from json_each(:queues)))
order by t.serial limit :limit;

-- name: open_question_numbers_of_tasks
-- row: Scalar
-- List the numbers of the open questions of the unfinished tasks in `serials` (a JSON array), oldest first.
select q.question as value from questions q left join task_inputs i on i.serial = q.serial and i.park = q.park
where q.serial in integers(:serials) and coalesce(q.answered_at, 0) = 0 and q.is_withdrawn = 0
  and (i.input is null or i.input = :timed_out) and (q.expires_at is null or q.expires_at > :now)
order by q.question;

-- name: move_backlog
-- Record that a number of unfinished tasks moved into a queue, or out of it if the number is negative.
insert into statistics_changes (at, queue, worker, model, done, failed, dead, opened, jobs, unpriced, cost_usd)
values (:now, :queue, '', '', 0, 0, 0, :tasks, 0, 0, 0);

-- name: recount_jobs
-- Count a task's model jobs again, because the task has moved to another queue.
update jobs set uncounted = uncounted + 1 where serial = :serial;

-- name: ui_changes_of_key
-- row: UiChangeRow
-- List the bulk changes that an API key has started in the web UI, newest first. Their ids sort by creation time.
select progress_json, is_undone, saved_at from ui_changes where key_id = :key_id order by progress_id desc limit :limit;

-- name: save_ui_change
-- Store the progress of a bulk change.
insert into ui_changes (progress_id, key_id, change_id, progress_json, is_undone, saved_at)
values (:progress_id, :key_id, :change_id, :progress_json, 0, :now)
on conflict (progress_id) do update
set change_id = excluded.change_id, progress_json = excluded.progress_json, saved_at = excluded.saved_at;

-- name: mark_ui_change_undone
-- Record that a bulk change was undone.
update ui_changes set is_undone = 1 where change_id = :change_id;

-- name: delete_ui_changes
-- Delete the progress of the bulk changes that were last saved by a time.
delete from ui_changes where saved_at <= :until;
