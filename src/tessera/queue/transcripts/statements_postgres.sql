-- name: transcript_ends
-- row: TranscriptEnd
-- Get the last transcript entry of each task in `serials` (a JSON array).
select x.serial, x.position, x.attempt, x.number, x.used, x.exit_code, x.kind, x.label
from unnest(array(select json_array_elements_text(cast(:serials as json))::bigint)) j (value)
  join lateral (select * from transcripts where serial = j.value order by position desc limit 1) x on true;

-- name: insert_transcript_entry
-- rows: as arrays
-- Insert an entry of a transcript.
with changed as (
  insert into transcripts (serial, position, size, attempt, number, used, at, exit_code, kind, label, text)
  select * from unnest(:serial::bigint[], :position::bigint[], :size::bigint[], :attempt::bigint[], :number::bigint[],
    :used::bigint[], :at::bigint[], :exit_code::bigint[], :kind::text[], :label::text[], :text::text[]) v
  returning 1)
select 1 / (count(*) = cardinality(:serial::bigint[]))::int as all_of_them from changed;

-- name: stream_entries
-- row: StreamRow
-- For each [serial, after, last, size, with_links] in `places` (a JSON array), list the next entry and those within `size`
-- bytes after it. Without links, only the last of the leading links is listed, to show that there is no gap.
select j.place - 1 as place, x.position, x.size, x.exit_code, x.kind, x.label,
  case when x.kind = 'chunk' then x.text else '' end as text
from json_array_elements(cast(:places as json)) with ordinality j (value, place)
  join lateral (
    select serial, position, size from transcripts where serial = (j.value ->> 0)::bigint and position > (j.value ->> 1)::bigint
      and (j.value ->> 4 = '1' or position >= (j.value ->> 2)::bigint or kind <> 'chunk' or coalesce(exit_code, 0) < 3)
    order by position limit 1) f on true
  join lateral (
    select * from transcripts where serial = f.serial and position >= greatest(f.position - f.size, (j.value ->> 1)::bigint + 1)
      and position <= least(f.position + (j.value ->> 3)::bigint, (j.value ->> 2)::bigint) offset 0) x on true
order by j.place, x.position;

-- name: linked_entries
-- row: StreamRow
-- Get the entry at each [serial, position] in `places` (a JSON array).
select j.place - 1 as place, x.position, x.size, x.exit_code, x.kind, x.label, x.text
from json_array_elements(cast(:places as json)) with ordinality j (value, place) join lateral (
  select * from transcripts where serial = (j.value ->> 0)::bigint and position = (j.value ->> 1)::bigint offset 0) x on true;

-- name: stream_relatives
-- row: Relative
-- List the tasks in `serials` (a JSON array) and, transitively, their parents, predecessors and successors.
with recursive relatives as (
  select serial, parent, requeued_from from tasks where serial = any (array(select json_array_elements_text(cast(:serials as json))::bigint))
  union select t.* from relatives k join lateral (
    select serial, parent, requeued_from from tasks where serial in (k.parent, k.requeued_from)
    union all select serial, parent, requeued_from from tasks where requeued_from = k.serial offset 0) t on true
)
select k.serial, k.parent, k.requeued_from, case when k.requeued_from is not null and (
    (select is_inherited from steps where serial = k.serial and number = 1) = 1
    or (select 1 from task_deps where dependent = k.serial and is_child = 1 limit 1) = 1) then 1 else 0 end as has_inherited
from relatives k order by k.serial;

-- name: streamed_steps
-- row: StreamedStep
-- List the steps that have emitted in the tasks in `serials` (a JSON array), their lineages and their descendants.
with recursive family (root, serial) as (
  select value, value from unnest(array(select json_array_elements_text(cast(:serials as json))::bigint)) j (value)
  union select f.root, t.serial from family f join lateral (
    select serial from tasks where parent = f.serial
    union all select serial from tasks where requeued_from = f.serial
    union all select requeued_from from tasks where serial = f.serial offset 0) t on true
)
select f.root, (select task_id from tasks where serial = f.serial) as task_id, x.position, x.size
from family f join lateral (
  select distinct on (split_part(label, ' ', 2)) position, size from transcripts
  where serial = f.serial and kind = 'chunk' and exit_code is null order by split_part(label, ' ', 2), position) x on true
order by 1, 2, 3;

-- name: reused_steps
-- row: Text
-- List the steps of the marks in the transcripts of `serials` (a JSON array) that a task recorded before a step's number.
select split_part(x.label, ' ', 2) as value from transcripts x
where x.serial = any (array(select json_array_elements_text(cast(:serials as json))::bigint)) and x.kind = 'chunk' and x.exit_code < 3
  and (select number from steps where serial = :serial and key = split_part(x.label, ' ', 3)) < :before;

-- name: reused_children
-- row: Scalar
-- List the children whose outcomes a task recorded before a step's number.
select m.origin as value from steps s join lateral (
  select m.origin from tasks t join group_members f on f.serial = t.parent and f.origin = t.serial
    join group_members m on m.serial = f.serial and m.name = f.name
  where t.task_id = substring(s.detail from '"first_child". ?"([^"]+)"') offset 0) m on true
where s.serial = :serial and s.number < :before and s.kind = 'internal';

-- name: copy_stream
-- Copy the stream entries of `serials` to a new task, if their step or linked task is in `subjects`. Both are JSON arrays.
-- An entry keeps the gap before it.
insert into transcripts (serial, position, size, attempt, number, used, at, exit_code, kind, label, text)
select (select serial from tasks where task_id = :task_id), sum(c.span) over (order by c.serial, c.position), c.size, 0, 1, 0,
  c.at, c.exit_code, c.kind, c.label, c.text
from (
  select *, position - lag(position, 1, 0) over (partition by serial order by position) as span
  from transcripts where serial = any (array(select json_array_elements_text(cast(:serials as json))::bigint))
) c
where c.kind in ('chunk', 'reset') and split_part(c.label, ' ', 2) in (select json_array_elements_text(cast(:subjects as json)));
