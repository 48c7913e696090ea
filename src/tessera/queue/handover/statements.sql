-- name: insert_note
-- Insert a note on a task, or on a queue if `serial` is null.
insert into notes (note_id, queue, serial, worker, key_id, text, created_at, kind, subject)
values (:note_id, :queue, :serial, :worker, :key_id, :text, :now, :kind, :subject);

-- name: note_numbered
-- row: Scalar
-- Get a note's number, if it is in `queues` (a JSON array, or null for all).
select note as value from notes
where note_id = :note_id and (cast(:queues as text) is null or queue in (select value::bigint from json_each(:queues)));

-- name: notes_of_task
-- row: NoteRow
-- List a task's notes, oldest first.
select n.*, q.name as queue, t.task_id
from notes n cross join queues q on q.queue = n.queue cross join tasks t on t.serial = n.serial
where n.serial = :serial and n.note > :after order by n.note limit :limit;

-- name: notes_page
-- row: NoteRow
-- List all notes on tasks and queues, oldest first.
select n.*, q.name as queue, t.task_id
from notes n cross join queues q on q.queue = n.queue left join tasks t on t.serial = n.serial
where n.note > :after order by n.note limit :limit;

-- name: notes_page_of
-- row: NoteRow
-- List the notes in `queues` (a JSON array), oldest first, reading at most one page per queue.
select n.*, q.name as queue, t.task_id
from notes n cross join queues q on q.queue = n.queue left join tasks t on t.serial = n.serial
where n.note in (
  select i.value from json_each(:queues) u cross join json_each((
    select json_group_array(y.note) from (
      select note from notes where queue = u.value and note > :after order by note limit :limit) y)) i)
order by n.note limit :limit;

-- name: question_numbered
-- row: Scalar
-- Get a question's number by id.
select question as value from questions where question_id = :question_id;

-- name: question_numbers_page
-- row: Scalar
-- List the numbers of all questions, oldest first.
select question as value from questions where question > :after order by question limit :limit;

-- name: question_numbers_page_of
-- row: Scalar
-- List the numbers of the questions in `queues` (a JSON array), reading at most one page per queue.
select i.value from json_each(:queues) u cross join json_each((
  select json_group_array(y.question) from (
    select question from questions where queue = u.value and question > :after order by question limit :limit) y)) i
order by i.value limit :limit;

-- name: question_numbers_page_of_task
-- row: Scalar
-- List the numbers of a task's questions, oldest first.
select question as value from questions where serial = :serial and question > :after order by question limit :limit;

-- name: open_question_numbers_page_of
-- row: Scalar
-- List the numbers of unanswered questions about unfinished tasks in `queues` (a JSON array). A park that timed out
-- has an input but counts as unanswered.
select i.value from json_each(:queues) u cross join json_each((
  select json_group_array(y.question) from (
    select q.question from questions q cross join tasks t on t.serial = q.serial
      left join task_inputs i on i.serial = q.serial and i.park = q.park
    where q.queue = u.value and q.answered_at is null and q.question > :after
      and t.state < 3 and (i.input is null or i.input = :timed_out)
    and q.is_withdrawn = 0 and (q.expires_at is null or q.expires_at > :now)
    order by q.question limit :limit) y)) i
order by i.value limit :limit;

-- name: open_question_numbers_page_of_task
-- row: Scalar
-- List the numbers of an unfinished task's unanswered questions, oldest first.
select q.question as value
from questions q cross join tasks t on t.serial = q.serial
  left join task_inputs i on i.serial = q.serial and i.park = q.park
where q.serial = :serial and q.answered_at is null and t.state < 3 and (i.input is null or i.input = :timed_out)
    and q.is_withdrawn = 0 and (q.expires_at is null or q.expires_at > :now)
  and q.question > :after
order by q.question limit :limit;

-- name: insert_instructions
-- Insert the next version of a queue's instructions.
insert into instructions (queue, kind, version, text, key_id, created_at)
values (:queue, :kind, :version, :text, :key_id, :now);

-- name: overview_of
-- row: OverviewRow
-- Get the progress, last note, open question and last worker of each task in `serials` (a JSON array).
select t.serial, p.fencing_token, p.line, p.fraction, p.told_at,
  (select n.text from notes n where n.serial = t.serial order by n.note desc limit 1) as note,
  (select n.kind from notes n where n.serial = t.serial order by n.note desc limit 1) as note_kind,
  q.text as question, q.question_id,
  (select r.worker from results r where r.serial = t.serial order by r.result desc limit 1) as last_worker
from json_each(:serials) j cross join tasks t on t.serial = j.value
  left join progress p on p.serial = t.serial
  left join questions q on q.question = (
    select max(question) from questions where serial = t.serial and answered_at is null and is_withdrawn = 0);

-- name: name_of_key
-- row: OptionalText
-- Get an API key's name.
select name as value from keys where key_id = :key_id;

-- name: sent_page
-- row: SentRow
-- List the tasks on all senders' lists, oldest first. `queues` and `kinds` are JSON arrays, or null for all.
select s.serial, s.sender from sent_tasks s
where s.serial > :after and (
  select 1 from tasks t cross join lanes l on l.lane = t.lane
  where t.serial = s.serial and (:queues::text is null or t.queue + 0 in integers(:queues))
    and (:kinds::text is null or l.kind in texts(:kinds))) = 1
order by s.serial limit :limit;

-- name: sent_page_of
-- row: SentRow
-- List the tasks on one sender's list, oldest first. `queues` and `kinds` are JSON arrays, or null for all.
select s.serial, s.sender from sent_tasks s
where s.sender = :sender and s.serial > :after and (
  select 1 from tasks t cross join lanes l on l.lane = t.lane
  where t.serial = s.serial and (:queues::text is null or t.queue + 0 in integers(:queues))
    and (:kinds::text is null or l.kind in texts(:kinds))) = 1
order by s.serial limit :limit;

-- name: family_questions
-- row: FamilyQuestion
-- Get the latest open question of each task in `serials` (a JSON array) or its descendants, in `queues` and `kinds`.
-- Only leased and waiting descendants are read, so that the queued part of a large fan-out costs nothing.
-- The subqueries and `coalesce` keep PostgreSQL from scanning all tasks or all open questions.
with recursive family (root, serial) as (
  select j.value::bigint, j.value::bigint from json_each(:serials) j
  union all select dependent, dependency from task_deps where dependent in integers(:serials) and is_child = 1
  union all select f.root, t.serial from family f cross join tasks t on t.parent = f.serial and t.state in (1, 2)
), latest (root, question) as (
  select f.root, max((select max(q.question) from questions q
    where q.serial = f.serial and coalesce(q.answered_at, 0) = 0 and q.is_withdrawn = 0
      and (q.expires_at is null or q.expires_at > :now)))
  from family f
  where (select 1 from tasks t cross join lanes l on l.lane = t.lane
    where t.serial = f.serial and t.state + 0 < 3 and (:queues::text is null or t.queue + 0 in integers(:queues))
      and (:kinds::text is null or l.kind in texts(:kinds))) = 1
  group by f.root
)
select x.root as serial, q.question_id, q.text as question from latest x cross join questions q on q.question = x.question
order by x.root;
