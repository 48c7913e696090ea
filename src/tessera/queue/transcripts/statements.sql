-- name: transcript_ends
-- row: TranscriptEnd
-- Get the last transcript entry of each task in `serials` (a JSON array).
select x.serial, x.position, x.attempt, x.number, x.used, x.exit_code, x.kind, x.label
from json_each(:serials) j cross join transcripts x on x.serial = j.value
  and x.position = (select max(position) from transcripts where serial = j.value);

-- name: insert_transcript_entry
-- Insert an entry of a transcript.
insert into transcripts (serial, position, size, attempt, number, used, at, exit_code, kind, label, text)
values (:serial, :position, :size, :attempt, :number, :used, :at, :exit_code, :kind, :label, :text);

-- name: trim_transcript
-- Delete the entries between the beginning and the end of an attempt. The beginning of a stream is longer.
delete from transcripts where serial = :serial and attempt = :attempt and used > :head and used <= :tail
  and (used > :stream_head or kind not in ('chunk', 'reset'));

-- name: transcript_sizes
-- row: TranscriptSize
-- List the sizes of a task's entries after a position.
select position, size from transcripts where serial = :serial and position > :after order by position limit :limit;

-- name: transcript_between
-- row: TranscriptRow
-- List a task's entries after one position and up to another.
select serial, position, size, attempt, number, used, at, exit_code, kind, label, text
from transcripts where serial = :serial and position > :after and position <= :last order by position;

-- name: last_transcript_sizes
-- row: TranscriptSize
-- List the sizes of a task's last entries, newest first.
select position, size from transcripts where serial = :serial order by position desc limit :limit;

-- name: stream_entries
-- row: StreamRow
-- For each [serial, after, last, size, with_links] in `places` (a JSON array), list the next entry and those within `size`
-- bytes after it. Without links, only the last of the leading links is listed, to show that there is no gap.
select j.key as place, x.position, x.size, x.exit_code, x.kind, x.label,
  case when x.kind = 'chunk' then x.text else '' end as text
from json_each(:places) j cross join transcripts f on f.serial = j.value ->> 0 and f.position = (
    select position from transcripts where serial = j.value ->> 0 and position > j.value ->> 1
      and (j.value ->> 4 = 1 or position >= j.value ->> 2 or kind <> 'chunk' or coalesce(exit_code, 0) < 3)
    order by position limit 1)
  cross join transcripts x on x.serial = f.serial
    and x.position between max(f.position - f.size, (j.value ->> 1) + 1) and min(f.position + (j.value ->> 3), j.value ->> 2)
order by j.key, x.position;

-- name: linked_entries
-- row: StreamRow
-- Get the entry at each [serial, position] in `places` (a JSON array).
select j.key as place, x.position, x.size, x.exit_code, x.kind, x.label, x.text
from json_each(:places) j cross join transcripts x on x.serial = j.value ->> 0 and x.position = j.value ->> 1;

-- name: latest_reply
-- row: Scalar
-- Get the position of a task's last mark of a received message that is not the end of its transcript.
select position as value from transcripts where serial = :serial and kind = 'chunk' and exit_code = 2
  and position < (select max(position) from transcripts where serial = :serial)
order by position desc limit 1;

-- name: has_inherited
-- row: Scalar
-- Return 1 if a requeue has kept steps for a task or, if `children` is 1, children.
select case when exists (select 1 from steps where serial = :serial and number = 1 and is_inherited = 1)
  or :children = 1 and exists (select 1 from task_deps where dependent = :serial and is_child = 1) then 1 else 0 end as value;

-- name: stream_relatives
-- row: Relative
-- List the tasks in `serials` (a JSON array) and, transitively, their parents, predecessors and successors.
with recursive relatives (serial, parent, requeued_from) as (
  select t.serial, t.parent, t.requeued_from from json_each(:serials) j cross join tasks t on t.serial = j.value
  union select t.serial, t.parent, t.requeued_from from relatives k cross join tasks t on t.serial in (k.parent, k.requeued_from)
  union select t.serial, t.parent, t.requeued_from from relatives k cross join tasks t on t.requeued_from = k.serial
)
select k.serial, k.parent, k.requeued_from, case when k.requeued_from is not null and (
    (select is_inherited from steps where serial = k.serial and number = 1) = 1
    or (select 1 from task_deps where dependent = k.serial and is_child = 1 limit 1) = 1) then 1 else 0 end as has_inherited
from relatives k order by k.serial;

-- name: streamed_steps
-- row: StreamedStep
-- List the steps that have emitted in the tasks in `serials` (a JSON array), their lineages and their descendants.
with recursive family (root, serial) as (
  select value, value from json_each(:serials)
  union select f.root, t.serial from family f cross join tasks t on t.parent = f.serial
  union select f.root, t.serial from family f cross join tasks t on t.requeued_from = f.serial
  union select f.root, t.requeued_from from family f cross join tasks t on t.serial = f.serial
)
select f.root, t.task_id, min(x.position) as position, x.size
from family f cross join tasks t on t.serial = f.serial cross join transcripts x on x.serial = f.serial
where x.kind = 'chunk' and x.exit_code is null
group by f.root, t.task_id, substr(x.label, instr(x.label, ' ')) order by 1, 2, 3;

-- name: reused_steps
-- row: Text
-- List the steps of the marks in the transcripts of `serials` (a JSON array) that a task recorded before a step's number.
select substr(m.rest, 1, instr(m.rest, ' ') - 1) as value
from (
  select rest, substr(rest, instr(rest, ' ') + 1) || ' ' as name from (
    select substr(x.label, instr(x.label, ' ') + 1) as rest from json_each(:serials) j cross join transcripts x on x.serial = j.value
    where x.kind = 'chunk' and x.exit_code < 3)
) m
where (select number from steps where serial = :serial and key = substr(m.name, 1, instr(m.name, ' ') - 1)) < :before;

-- name: reused_children
-- row: Scalar
-- List the children whose outcomes a task recorded before a step's number.
select m.origin as value
from steps s cross join tasks t on t.task_id = s.detail ->> 'first_child'
  cross join group_members f on f.serial = t.parent and f.origin = t.serial
  cross join group_members m on m.serial = f.serial and m.name = f.name
where s.serial = :serial and s.number < :before and s.kind = 'internal';

-- name: copy_stream
-- Copy the stream entries of `serials` to a new task, if their step or linked task is in `subjects`. Both are JSON arrays.
-- An entry keeps the gap before it.
insert into transcripts (serial, position, size, attempt, number, used, at, exit_code, kind, label, text)
select (select serial from tasks where task_id = :task_id), sum(c.span) over (order by c.serial, c.position), c.size, 0, 1, 0,
  c.at, c.exit_code, c.kind, c.label, c.text
from (
  select x.*, x.position - lag(x.position, 1, 0) over (partition by x.serial order by x.position) as span,
    substr(x.label, instr(x.label, ' ') + 1) as rest
  from json_each(:serials) j cross join transcripts x on x.serial = j.value
) c
where c.kind in ('chunk', 'reset') and substr(c.rest, 1, instr(c.rest, ' ') - 1) in (select value from json_each(:subjects));
