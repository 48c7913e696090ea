-- name: insert_step
-- Insert a step after the task's last one.
insert into steps (serial, number, size, attempt, is_inherited, recorded_at, key, name, kind, duration_seconds, model,
                   input_tokens, output_tokens, cost_usd, sha256, error, blobs, detail, output, input)
values (:serial, 1 + coalesce((select max(number) from steps where serial = :serial), 0), :size, :attempt, 0,
        coalesce(server_now, :recorded_at), :key, :name, :kind, :duration_seconds, :model, :input_tokens, :output_tokens,
        :cost_usd, :sha256, :error, :blobs, :detail, :output, :input);

-- name: step_sizes
-- row: StepSize
-- List the sizes of a task's steps after a number.
select number, size from steps where serial = :serial and number > :after order by number limit :limit;

-- name: steps_between
-- row: StepRow
-- List a task's steps after one number and up to another.
select number, attempt, is_inherited, recorded_at, key, name, kind, duration_seconds, model, input_tokens, output_tokens,
  cost_usd, sha256, error, cast(blobs as blob) as blobs, cast(detail as blob) as detail, cast(output as blob) as output
from steps where serial = :serial and number > :after and number <= :last order by number;

-- name: step_blob_named
-- row: StepBlobRow
-- Find a blob of a task's steps by its hash.
select serial, sha256, size, upload, is_used from step_blobs where serial = :serial and sha256 = :sha256;

-- name: save_step_blob
-- Give a task a blob, or replace one that no step uses yet.
insert into step_blobs (serial, sha256, size, upload, is_used) values (:serial, :sha256, :size, :upload, :is_used)
on conflict (serial, sha256) do update set upload = excluded.upload, is_used = excluded.is_used
where step_blobs.is_used = 0;

-- name: last_step_with_prefix
-- row: StepSize
-- Get the step with the greatest key from `first` to `last`.
select number, size from steps where serial = :serial and key >= :first and key <= :last order by key desc limit 1;

-- name: doubts_of
-- row: DoubtRow
-- List a task's oldest internal steps with a key from `first` to `last`. The `+ 0` makes it use the index of keys.
select name, output, recorded_at from steps
where serial = :serial and key >= :first and key <= :last and kind = 'internal' order by number + 0 limit :limit;

-- name: doubted_page
-- row: Scalar
-- List the tasks with open doubts, newest first, in `queues` (a JSON array, or null for all). A successor stands for
-- a requeued task, and a clean-up task counts only for its own doubts.
select distinct s.serial as value from steps s
where s.kind = 'internal' and substr(s.key, 1, 6) = 'doubt:' and s.input is null and s.serial < :before and (
  select 1 from tasks t
  where t.serial = s.serial and (:queues::text is null or t.queue + 0 in integers(:queues))
    and (s.is_inherited = 0 or substr(t.task_id, 1, 8) <> 'cleanup_')) = 1
  and (select 1 from tasks n where n.requeued_from = s.serial limit 1) is null
order by s.serial desc limit :limit;

-- name: count_open_doubts
-- row: DoubtCount
-- Count the tasks in `serials` (a JSON array) that have each problem, whichever steps it concerns.
select q.name as queue, l.kind,
  replace(replace(s.output, 'step ''' || s.name || '''', ''), '. Further steps with this doubt are not listed', '') as problem,
  count(distinct s.serial) as tasks, min(s.output) as output, max(t.task_id) as task_id, max(s.recorded_at) as last_at
from steps s cross join tasks t on t.serial = s.serial cross join lanes l on l.lane = t.lane cross join queues q on q.queue = t.queue
where s.kind = 'internal' and substr(s.key, 1, 6) = 'doubt:' and s.input is null and s.serial in integers(:serials)
group by 1, 2, 3 order by 1, 2, 3;

-- name: open_doubts_of
-- row: OpenDoubt
-- List the open doubts of the tasks in `serials` (a JSON array). `problem` is as in `count_open_doubts`.
select s.serial, s.number, l.kind,
  replace(replace(s.output, 'step ''' || s.name || '''', ''), '. Further steps with this doubt are not listed', '') as problem,
  s.output, s.recorded_at
from steps s cross join tasks t on t.serial = s.serial cross join lanes l on l.lane = t.lane
where s.kind = 'internal' and substr(s.key, 1, 6) = 'doubt:' and s.input is null and s.serial in integers(:serials)
order by s.serial, s.number;

-- name: dismiss_doubt
-- Mark a doubt as dismissed. A doubt has no other use for `input`, which a step's hash does not cover.
update steps set input = '"dismissed"' where serial = :serial and number = :number;

-- name: grouped_children
-- row: GroupedChild
-- List a page of a task's children in the groups `names` (a JSON array), oldest first.
select p.origin, o.task_id as original_id, p.child,
  (select case when substr(s.key, 1, 7) = 'result:' and t.state = 3 then s.size end
   from steps s where s.serial = p.child order by s.number desc limit 1) as step_size
from (
  select m.origin, m.child
  from json_each(:names) j cross join group_members m on m.serial = :serial and m.name = j.value and m.origin > :after
  order by m.origin limit :limit
) p cross join tasks o on o.serial = p.origin cross join tasks t on t.serial = p.child
order by p.origin;

-- name: last_steps
-- row: LastStep
-- Get the last step of each task in `serials` (a JSON array).
select s.number, s.attempt, s.is_inherited, s.recorded_at, s.key, s.name, s.kind, s.duration_seconds, s.model,
  s.input_tokens, s.output_tokens, s.cost_usd, s.sha256, s.error, cast(s.blobs as blob) as blobs,
  cast(s.detail as blob) as detail, cast(s.output as blob) as output, s.serial
from json_each(:serials) j cross join steps s on s.serial = j.value
  and s.number = (select max(number) from steps where serial = j.value);

-- name: step_inputs_between
-- row: StepInput
-- List the recorded inputs of a task's steps after one number and up to another.
select number, input from steps where serial = :serial and number > :after and number <= :last and input is not null;

-- name: copy_steps
-- Copy the steps before a number to a new task.
insert into steps (serial, number, size, attempt, is_inherited, recorded_at, key, name, kind, duration_seconds, model,
                   input_tokens, output_tokens, cost_usd, sha256, error, blobs, detail, output, input)
select t.serial, s.number, s.size, s.attempt, 1, s.recorded_at, s.key, s.name, s.kind, s.duration_seconds, s.model,
  s.input_tokens, s.output_tokens, s.cost_usd, s.sha256, s.error, s.blobs, s.detail, s.output, s.input
from tasks t cross join steps s on s.serial = :serial and s.number < :before where t.task_id = :task_id;

-- name: copy_step_blobs
-- Let a new task share the blobs of another task's steps.
insert into step_blobs (serial, sha256, size, upload, is_used)
select t.serial, b.sha256, b.size, b.upload, 1
from tasks t cross join step_blobs b on b.serial = :serial and b.is_used = 1 where t.task_id = :task_id;

-- name: copy_messages
-- Copy a task's messages to a new task, to which no stop applies.
insert into task_messages (serial, number, mailbox, key, sent_at, is_received, value)
select t.serial, m.number, m.mailbox, m.key, m.sent_at, case when m.mailbox = 'tessera.stop' then 1 else m.is_received end, m.value
from tasks t cross join task_messages m on m.serial = :serial where t.task_id = :task_id;

-- name: insert_rerun_step
-- Append the entry that ends a copied history.
insert into steps (serial, number, size, attempt, is_inherited, recorded_at, key, name, kind, sha256, blobs, detail, output)
values ((select serial from tasks where task_id = :task_id), :number, :size, 1, 1, :now, :key, :name, :kind, :sha256,
        :blobs, :detail, :output);

-- name: jobs_among
-- row: Text
-- List the ids in `job_ids` (a JSON array) that model jobs have.
select m.job_id as value from json_each(:job_ids) j cross join jobs m on m.job_id = j.value;
