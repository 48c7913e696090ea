-- name: spending_of_tasks
-- row: Spending
-- The job costs and the latest model of each lease that has jobs, for the tasks in the JSON array `serials`.
select s.serial, s.cost_usd, s.unpriced, m.model, m.created_at
from (
  select b.serial, coalesce(sum(b.cost_usd), 0.0) as cost_usd, count(*) - count(b.cost_usd) as unpriced, max(b.job) as job
  from json_each(:serials) j cross join jobs b on b.serial = j.value::bigint group by b.serial, b.fencing_token) s
  cross join jobs m on m.job = s.job
order by s.job;

-- name: active_landings
-- row: Scalar
-- The serials of up to `limit` ready or leased tasks in `queues` (a JSON array) that are routed, or have the kind `kind`.
select t.serial as value from lanes a cross join tasks t on t.lane = a.lane and t.state in (0, 1)
where a.queue in integers(:queues) and (t.own_uses is not null or a.kind = :kind) order by t.serial limit :limit;

-- name: progress_of_tasks
-- row: ProgressRow
-- The latest progress report and checkpoint of each task in the JSON array `serials`.
select p.serial, p.fencing_token, p.line, p.fraction, p.told_at, p.checkpoint, p.saved_at
from json_each(:serials) j cross join progress p on p.serial = j.value::bigint;

-- name: prerequisites_of_tasks
-- row: Prerequisite
-- The dependencies of the tasks in the JSON array `serials`.
select d.dependent, d.dependency
from json_each(:serials) j cross join task_deps d on d.dependent = j.value::bigint
where d.is_child = 0 limit :limit;

-- name: short_briefs_of_tasks
-- row: TextOfTask
-- The briefs of the tasks in the JSON array `serials`, except those longer than `chars`.
select b.serial, cast(b.brief as blob) as text
from json_each(:serials) j cross join briefs b on b.serial = j.value::bigint
where length(b.brief) <= :chars;

-- name: code_changes_of
-- row: ChangeRow
-- Get the stored changes of the tasks in `serials` (a JSON array).
select t.task_id, c.change_id, c.phase, c.round, c.commit_id, c.ending, c.contest, c.picked_parks, c.details
from json_each(:serials) j cross join code_changes c on c.serial = j.value::bigint cross join tasks t on t.serial = c.serial;

-- name: code_changes_page
-- row: Scalar
-- List the serials of the tasks that have a stored change, oldest first. `queues` and `states` are JSON arrays of numbers.
select c.serial as value from code_changes c
where c.serial > :after and (
  select 1 from tasks t where t.serial = c.serial and t.queue + 0 in integers(:queues) and t.state + 0 in integers(:states)) = 1
order by c.serial limit :limit;

-- name: code_rounds_of
-- row: RoundRow
-- List the rounds of the tasks in `serials` (a JSON array), oldest first.
select t.task_id, r.number, r.task_id as ran_in, r.worker, r.key_id, r.agent_token, r.landing_token, r.why, r.agent,
  r.landing, r.output, r.cause, r.submitted_at, r.ended_at
from json_each(:serials) j cross join code_rounds r on r.serial = j.value::bigint cross join tasks t on t.serial = r.serial
order by r.serial, r.number;

-- name: save_code_change
-- Store the state of a task's change.
insert into code_changes (serial, change_id, phase, round, commit_id, ending, contest, picked_parks, details)
values ((select serial from tasks where task_id = :task_id), :change_id, :phase, :round, :commit_id, :ending, :contest,
        :picked_parks, :details)
on conflict (serial) do update set change_id = excluded.change_id, phase = excluded.phase, round = excluded.round,
  commit_id = excluded.commit_id, ending = excluded.ending, contest = excluded.contest,
  picked_parks = excluded.picked_parks, details = excluded.details;

-- name: save_code_round
-- Store a round of a task's change.
insert into code_rounds (serial, number, task_id, worker, key_id, agent_token, landing_token, why, agent, landing, output,
                         cause, submitted_at, ended_at)
values ((select serial from tasks where task_id = :task_id), :number, :ran_in, :worker, :key_id, :agent_token,
        :landing_token, :why, :agent, :landing, :output, :cause, :submitted_at, :ended_at)
on conflict (serial, number) do update set task_id = excluded.task_id, worker = excluded.worker, key_id = excluded.key_id,
  agent_token = excluded.agent_token, landing_token = excluded.landing_token, why = excluded.why, agent = excluded.agent,
  landing = excluded.landing, output = excluded.output, cause = excluded.cause, submitted_at = excluded.submitted_at,
  ended_at = excluded.ended_at;

-- name: inherit_code_changes
-- Copy the changes of failed and cancelled tasks to their successors, without an ending. `rows` is a JSON array of
-- [successor's id, source's serial].
insert into code_changes (serial, change_id, phase, round, commit_id, contest, details)
select t.serial, c.change_id, c.phase, c.round, c.commit_id, c.contest, c.details
from json_rows(:rows) j cross join code_changes c on c.serial = cast(j.value ->> 1 as bigint)
  cross join tasks s on s.serial = c.serial cross join tasks t on t.task_id = j.value ->> 0
where s.state + 0 <> 3;

-- name: inherit_code_rounds
-- Copy the rounds of failed and cancelled tasks to their successors. `rows` is as above.
insert into code_rounds (serial, number, task_id, worker, key_id, why, agent, landing, output, cause, submitted_at,
                         ended_at)
select t.serial, r.number, r.task_id, r.worker, r.key_id, r.why, r.agent, r.landing, r.output, r.cause, r.submitted_at,
  r.ended_at
from json_rows(:rows) j cross join code_rounds r on r.serial = cast(j.value ->> 1 as bigint)
  cross join tasks s on s.serial = r.serial cross join tasks t on t.task_id = j.value ->> 0
where s.state + 0 <> 3;

-- name: review_answers
-- row: ReviewAnswer
-- List the answers to the reviews that the tasks in `serials` (a JSON array) have asked for.
select q.serial, q.question, q.answered_at, coalesce(q.answer, i.input) as answer
from questions q left join task_inputs i on i.serial = q.serial and i.park = q.park
where q.serial in integers(:serials) and q.purpose = 'review' and coalesce(q.answered_at, 0) > 0;
