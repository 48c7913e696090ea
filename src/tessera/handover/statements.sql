-- name: insert_note
-- A note about a task, or about a queue where `serial` is null.
insert into notes (note_id, queue, serial, worker, key_id, text, created_at)
values (:note_id, :queue, :serial, :worker, :key_id, :text, :now);

-- name: note_numbered
-- row: Scalar
-- The place among all notes of one in some queues (null: all; a JSON array).
select note as value from notes
where note_id = :note_id and (cast(:queues as text) is null or queue in (select value from json_each(:queues)));

-- name: notes_of_task
-- row: NoteRow
-- A page of a task's notes, oldest first.
select n.note, n.note_id, q.name as queue, t.task_id, n.worker, n.key_id, n.text, n.created_at
from notes n cross join queues q on q.queue = n.queue cross join tasks t on t.serial = n.serial
where n.serial = :serial and n.note > :after order by n.note limit :limit;

-- name: notes_page
-- row: NoteRow
-- A page of all notes, on tasks and on queues, oldest first.
select n.note, n.note_id, q.name as queue, t.task_id, n.worker, n.key_id, n.text, n.created_at
from notes n cross join queues q on q.queue = n.queue left join tasks t on t.serial = n.serial
where n.note > :after order by n.note limit :limit;

-- name: notes_page_of
-- row: NoteRow
-- The same of those in some queues (a JSON array). Each queue gives as many as the page has room for.
select n.note, n.note_id, q.name as queue, t.task_id, n.worker, n.key_id, n.text, n.created_at
from notes n cross join queues q on q.queue = n.queue left join tasks t on t.serial = n.serial
where n.note in (
  select i.value from json_each(:queues) u cross join json_each((
    select json_group_array(y.note) from (
      select note from notes where queue = u.value and note > :after order by note limit :limit) y)) i)
order by n.note limit :limit;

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

-- name: question_numbered
-- row: Scalar
-- A question's place among all questions.
select question as value from questions where question_id = :question_id;

-- name: question_numbers_of_task
-- row: Scalar
-- The newest questions about some tasks: a JSON array of serials.
select question as value from questions where serial in (select value from json_each(:serials))
    order by question desc limit :limit;

-- name: question_numbers_page
-- row: Scalar
-- A page of all questions, oldest first.
select question as value from questions where question > :after order by question limit :limit;

-- name: question_numbers_page_of
-- row: Scalar
-- The same of those in some queues (a JSON array). Each queue gives as many as the page has room for.
select i.value from json_each(:queues) u cross join json_each((
  select json_group_array(y.question) from (
    select question from questions where queue = u.value and question > :after order by question limit :limit) y)) i
order by i.value limit :limit;

-- name: question_numbers_page_of_task
-- row: Scalar
-- The same of those about one task.
select question as value from questions where serial = :serial and question > :after order by question limit :limit;

-- name: open_question_numbers_page_of
-- row: Scalar
-- The same of those in some queues that nobody has answered, about tasks that have not ended. A park whose time is up has
-- an input, but no answer.
select i.value from json_each(:queues) u cross join json_each((
  select json_group_array(y.question) from (
    select q.question from questions q cross join tasks t on t.serial = q.serial
      left join task_inputs i on i.serial = q.serial and i.park = q.park
    where q.queue = u.value and q.answered_at is null and q.question > :after
      and t.state < 3 and (i.input is null or i.input = :timed_out)
    order by q.question limit :limit) y)) i
order by i.value limit :limit;

-- name: open_question_numbers_page_of_task
-- row: Scalar
-- The same of those about one task.
select q.question as value
from questions q cross join tasks t on t.serial = q.serial
  left join task_inputs i on i.serial = q.serial and i.park = q.park
where q.serial = :serial and q.answered_at is null and t.state < 3 and (i.input is null or i.input = :timed_out)
  and q.question > :after
order by q.question limit :limit;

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

-- name: insert_instructions
-- The next version of a queue's instructions.
insert into instructions (queue, kind, version, text, key_id, created_at)
values (:queue, :kind, :version, :text, :key_id, :now);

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

-- name: overview_of
-- row: OverviewRow
-- What a short list tells of some tasks beside their rows: a JSON array of serials.
select t.serial, p.fencing_token, p.line, p.fraction, p.told_at,
  (select n.text from notes n where n.serial = t.serial order by n.note desc limit 1) as note,
  q.text as question, q.question_id,
  (select r.worker from results r where r.serial = t.serial order by r.result desc limit 1) as last_worker
from json_each(:serials) j cross join tasks t on t.serial = j.value
  left join progress p on p.serial = t.serial
  left join questions q on q.question = (
    select max(question) from questions where serial = t.serial and answered_at is null);

-- name: name_of_key
-- row: OptionalText
-- What a key is called.
select name as value from keys where key_id = :key_id;
