-- name: notes_page_of
-- row: NoteRow
-- List the notes in `queues` (a JSON array), oldest first, reading at most one page per queue.
select n.*, q.name as queue, t.task_id
from json_array_elements_text(cast(:queues as json)) u (value)
  join lateral (select * from notes where queue = u.value::bigint and note > :after order by note limit :limit) n on true
  join queues q on q.queue = n.queue left join tasks t on t.serial = n.serial
order by n.note limit :limit;

-- name: question_numbers_page_of
-- row: Scalar
-- List the numbers of the questions in `queues` (a JSON array), reading at most one page per queue.
select i.question as value
from json_array_elements_text(cast(:queues as json)) u (value) join lateral (
  select question from questions where queue = u.value::bigint and question > :after
  order by question limit :limit) i on true
order by i.question limit :limit;

-- name: open_question_numbers_page_of
-- row: Scalar
-- List the numbers of unanswered questions about unfinished tasks in `queues` (a JSON array). A park that timed out
-- has an input but counts as unanswered.
select o.question as value
from json_array_elements_text(cast(:queues as json)) u (value) join lateral (
  select q.question from questions q join tasks t on t.serial = q.serial
    left join task_inputs i on i.serial = q.serial and i.park = q.park
  where q.queue = u.value::bigint and q.answered_at is null and q.question > :after
    and t.state < 3 and (i.input is null or i.input = :timed_out)
    and q.is_withdrawn = 0 and (q.expires_at is null or q.expires_at > :now)
  order by q.question limit :limit) o on true
order by o.question limit :limit;

-- name: overview_of
-- row: OverviewRow
-- Get the progress, last note, open question and last worker of each task in `serials` (a JSON array).
select t.serial, p.fencing_token, p.line, p.fraction, p.told_at,
  (select n.text from notes n where n.serial = t.serial order by n.note desc limit 1) as note,
  (select n.kind from notes n where n.serial = t.serial order by n.note desc limit 1) as note_kind,
  q.text as question, q.question_id,
  (select r.worker from results r where r.serial = t.serial order by r.result desc limit 1) as last_worker
from json_array_elements_text(cast(:serials as json)) j (value) join tasks t on t.serial = j.value::bigint
  left join progress p on p.serial = t.serial
  left join questions q on q.question = (
    select question from questions where serial = t.serial and answered_at is null and is_withdrawn = 0 order by question desc limit 1);
