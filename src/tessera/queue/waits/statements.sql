-- name: waits_of
-- row: WaitsRow
-- List the tasks in `serials` (a JSON array) that use `update_waits`.
select w.serial, case when w.suspended_attempt = t.attempts then 1 else 0 end as is_suspended, w.needs_cleanup, w.awaited
from json_each(:serials) j cross join task_waits w on w.serial = j.value cross join tasks t on t.serial = w.serial;

-- name: with_groups
-- row: Scalar
-- List the tasks in `serials` (a JSON array) that have a group of children.
select j.value from json_each(:serials) j
where (select m.origin from group_members m where m.serial = j.value order by m.origin limit 1) is not null;

-- name: save_waits
-- Record that a task uses `update_waits`. `attempt` is null unless the task is being suspended.
insert into task_waits (serial, suspended_attempt, needs_cleanup, awaited) values (:serial, :attempt, :needs_cleanup, :awaited)
on conflict (serial) do update
set suspended_attempt = excluded.suspended_attempt, needs_cleanup = excluded.needs_cleanup, awaited = excluded.awaited;

-- name: children_among
-- row: Scalar
-- List the tasks in `serials` (a JSON array) that are a task's own or inherited children.
select t.serial as value from json_each(:serials) j cross join tasks t on t.serial = j.value
where t.parent = :serial
  or (select d.is_child from task_deps d where d.dependency = t.serial and d.dependent = :serial) = 1;

-- name: members_of_groups
-- row: MemberRow
-- List a task's children in the groups `names` (a JSON array). An unfinished child is reported as ready and without a
-- time, so that claiming it is not a conflict on D1.
select m.origin, m.name, m.child, case when t.state < 3 then 0 else t.state end as state,
  case when t.state < 3 then 0 else t.updated_at end as updated_at
from json_each(:names) j cross join group_members m on m.serial = :serial and m.name = j.value
  cross join tasks t on t.serial = m.child;

-- name: join_groups
-- Put children in groups. `rows` is a JSON array of [child's id, group, origin], where a new child has no origin.
insert into group_members (serial, origin, name, child)
select cast(:serial as bigint), coalesce(cast(j.value ->> 2 as bigint), t.serial), j.value ->> 1, t.serial
from json_rows(:rows) j cross join tasks t on t.task_id = j.value ->> 0 where true
on conflict (serial, origin) do update set name = excluded.name, child = excluded.child;

-- name: ignore_other_groups
-- Stop the groups that are not in `names` (a JSON array) from waking a task.
update group_members set wake_set = null
where serial = :serial and wake_set >= '' and name not in (select value from json_each(:names));

-- name: await_groups
-- Let the groups in `names` (a JSON array) wake a task: together if `wake_set` is given, or else each by itself. Every
-- row exists already. An `update … from` would let the planner scan the list once per member.
insert into group_members (serial, origin, name, child, wake_set, is_pending)
select m.serial, m.origin, m.name, m.child, coalesce(:wake_set, m.name), case when t.state < 3 then 1 else 0 end
from json_each(:names) j cross join group_members m indexed by group_members_by_name on m.serial = :serial and m.name = j.value
  cross join tasks t on t.serial = m.child
where m.wake_set is distinct from coalesce(:wake_set, m.name) or (m.is_pending = 1) <> (t.state < 3)
on conflict (serial, origin) do update set wake_set = excluded.wake_set, is_pending = excluded.is_pending;

-- name: woken_by
-- row: Scalar
-- List the tasks that have a wake set whose last pending members are in `serials` (a JSON array).
select s.serial as value from (
  select m.serial, m.wake_set
  from json_each(:serials) j cross join group_members m on m.child = j.value and m.wake_set is not null
  group by m.serial, m.wake_set
) s where (
  select o.child from group_members o where o.serial = s.serial and o.wake_set = s.wake_set and o.is_pending = 1
    and o.child not in (select value from json_each(:serials))
  order by o.child desc limit 1) is null;

-- name: end_members
-- Record that the awaited children in `serials` (a JSON array) have ended.
update group_members set is_pending = 0
where child in (select value from json_each(:serials)) and wake_set is not null;

-- name: listed_questions
-- row: KeyedQuestion
-- List the questions that a task waits for.
select q.*, q.question
from questions q where q.serial = :serial and q.is_withdrawn = 0 and coalesce(q.wait_key, '') <> '' order by q.question;

-- name: questions_keyed
-- row: KeyedQuestion
-- Get a task's questions with the keys in `keys` (a JSON array).
select q.*, q.question
from json_each(:keys) j cross join questions q on q.serial = :serial and q.wait_key = j.value;

-- name: open_keyed_question
-- row: KeyedQuestion
-- Get a task's open question with the number `park`, or its oldest open question if `park` is null.
select q.*, q.question
from questions q where q.serial = :serial and q.is_withdrawn = 0 and coalesce(q.wait_key, '') <> ''
  and coalesce(q.answered_at, 0) = 0 and (q.expires_at is null or q.expires_at > :now) and q.park = coalesce(:park, q.park)
order by q.question limit 1;

-- name: toggle_questions
-- Withdraw the listed questions in `questions` (a JSON array of numbers), and list the withdrawn ones again.
update questions set is_withdrawn = 1 - is_withdrawn
where question in integers(:questions);

-- name: insert_keyed_question
-- rows: as arrays
-- Insert a question of `update_waits`.
insert into questions (question_id, serial, queue, park, fencing_token, worker, key_id, text, answer_schema, asked_at,
                       wait_key, expires_at, purpose)
select :question_id, t.serial, t.queue, :park, t.fencing_token, :worker, :key_id, :text, :answer_schema, :asked_at,
  :wait_key, :expires_at, :purpose
from given_rows j cross join tasks t where t.serial = :serial;

-- name: needing_cleanup
-- row: TitleRow
-- List the durable tasks in `serials` (a JSON array) that need a clean-up task when they are cancelled.
-- A retry from the failure needs none until it has started.
select b.serial, b.title, null as beginning
from json_each(:serials) j cross join steps s on s.serial = j.value and s.key = 'format' and s.kind = 'internal'
  cross join tasks t on t.serial = s.serial cross join briefs b on b.serial = s.serial
where not exists (select 1 from steps c where c.serial = t.serial and c.key = 'cancelled')
  and (t.attempts > 0
    or not exists (select 1 from steps d where d.serial = t.serial and d.key = 'discarded:1:' || t.task_id))
  and not exists (
    select 1 from task_waits w where w.serial = t.serial and w.suspended_attempt = t.attempts and w.needs_cleanup = 0);

-- name: insert_cancelled_step
-- rows: as arrays
-- Append the step that marks a clean-up task.
insert into steps (serial, number, size, attempt, is_inherited, recorded_at, key, name, kind, sha256, blobs, detail, output)
select t.serial, 1 + (select max(number) from steps where serial = t.serial), :size, :attempt, 1, t.created_at,
  'cancelled', 'cancelled', 'internal', :sha256, '[]', :detail, :output
from given_rows j cross join tasks t where t.task_id = :task_id;

-- name: suspended_park
-- row: Scalar
-- Get the number of the question that a suspended task shows as its `park_reason`.
select q.park as value
from tasks t cross join task_waits w on w.serial = t.serial and w.suspended_attempt = t.attempts
  cross join questions q on q.serial = t.serial and q.is_withdrawn = 0 and coalesce(q.wait_key, '') <> ''
where t.serial = :serial and (q.expires_at is null or q.expires_at > t.updated_at) order by q.park limit 1;

-- name: message_keyed
-- row: MessageRow
-- Find a task's message by its key.
select number, mailbox, sent_at, value from task_messages where serial = :serial and key = :key;

-- name: next_message
-- row: MessageRow
-- Get the first message after a number in one of a task's mailboxes.
select number, mailbox, sent_at, value from task_messages where serial = :serial and mailbox = :mailbox and number > :after
order by number limit 1;

-- name: message_counts
-- row: MessageCounts
-- Get the number of a task's last message, and count its unread ones, apart from stops.
select coalesce((select max(number) from task_messages where serial = :serial), 0) as last, count(*) as unread,
  count(case when mailbox = :mailbox then 1 end) as unread_here
from task_messages where serial = :serial and is_received = 0 and mailbox <> 'tessera.stop';

-- name: messages_page
-- row: ListedMessage
-- List a task's messages after a number, or only the unread ones that are not stops.
select number, mailbox, sent_at, value, is_received from task_messages
where serial = :serial and number > :after and (:unread = 0 or (is_received = 0 and mailbox <> 'tessera.stop'))
order by number limit :limit;

-- name: stop_in_force
-- row: Scalar
-- Find an unread stop that was sent to a task or to one of its ancestors.
with recursive line (serial) as (
  select serial from tasks where serial = :serial
  union all select (select parent from tasks where serial = line.serial) from line where line.serial is not null
)
select line.serial as value from line where (
  select count(*) from task_messages m where m.serial = line.serial and m.mailbox = 'tessera.stop' and m.is_received = 0) > 0
limit 1;

-- name: insert_message
-- Insert an unread message.
insert into task_messages (serial, number, mailbox, key, sent_at, is_received, value)
values (:serial, :number, :mailbox, :key, :sent_at, 0, :value);

-- name: mark_received
-- Mark the messages of a mailbox as received, up to a number.
update task_messages set is_received = 1
where serial = :serial and mailbox = :mailbox and number <= :after and is_received = 0;

-- name: suspended_among
-- row: WaitsRow
-- List the ready tasks in `serials` (a JSON array) that are shown as waiting.
select w.serial, 1 as is_suspended, w.needs_cleanup, w.awaited
from json_each(:serials) j cross join task_waits w on w.serial = j.value
where (select z.due from suspended_tasks z where z.serial = w.serial) > :now;

-- name: inherit_steps
-- Copy steps to new tasks. `rows` is a JSON array of [new task's id, source's serial].
insert into steps (serial, number, size, attempt, is_inherited, recorded_at, key, name, kind, duration_seconds, model,
                   input_tokens, output_tokens, cost_usd, sha256, error, blobs, detail, output, input)
select t.serial, s.number, s.size, s.attempt, 1, s.recorded_at, s.key, s.name, s.kind, s.duration_seconds, s.model,
  s.input_tokens, s.output_tokens, s.cost_usd, s.sha256, s.error, s.blobs, s.detail, s.output, s.input
from json_rows(:rows) j cross join tasks t on t.task_id = j.value ->> 0
  cross join steps s on s.serial = cast(j.value ->> 1 as bigint);

-- name: inherit_step_blobs
-- Let new tasks share the blobs of copied steps. `rows` is a JSON array of [new task's id, source's serial].
insert into step_blobs (serial, sha256, size, upload, is_used)
select t.serial, b.sha256, b.size, b.upload, 1
from json_rows(:rows) j cross join tasks t on t.task_id = j.value ->> 0
  cross join step_blobs b on b.serial = cast(j.value ->> 1 as bigint)
where b.is_used = 1;
