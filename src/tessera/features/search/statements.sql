-- name: feed_numbers
-- row: Scalar
-- List the numbers of all feeds.
select feed as value from feeds order by feed;

-- name: result_sizes
-- row: SizesRow
-- Measure the newest done tasks of each `[queue, before]` pair in `sources`, with their inputs and notes.
-- The lower bound on the serial limits what each lane contributes.
select (j.value ->> 0)::bigint as owner, (
  select json_group_array(json_array(y.serial, y.size)) from (
    select x.serial,
      coalesce((select octet_length(brief) from briefs where serial = x.serial), 0)
      + coalesce((select max(octet_length(output)) from results where serial = x.serial), 0)
      + coalesce((select sum(octet_length(text)) from notes where serial = x.serial), 0) as size
    from (
      select t.serial from lanes a cross join tasks t on t.lane = a.lane and t.state = 3
        and t.serial < (j.value ->> 1)::bigint
        and t.serial > coalesce((
          select serial from tasks where lane = a.lane and state = 3 and serial < (j.value ->> 1)::bigint
          order by serial desc limit 1 offset :limit), 0)
      where a.queue = (j.value ->> 0)::bigint order by t.serial desc limit :limit) x) y) as items
from json_rows(:sources) j;

-- name: note_sizes
-- row: SizesRow
-- Measure the newest notes of each `[queue, before]` pair in `sources`.
select (j.value ->> 0)::bigint as owner, (
  select json_group_array(json_array(y.note, y.size)) from (
    select note, octet_length(text) as size from notes
    where queue = (j.value ->> 0)::bigint and note < (j.value ->> 1)::bigint
    order by note desc limit :limit) y) as items
from json_rows(:sources) j;

-- name: feed_item_sizes
-- row: SizesRow
-- Measure the newest items of each `[feed, before]` pair in `sources`.
select (j.value ->> 0)::bigint as owner, (
  select json_group_array(json_array(y.cursor, y.size)) from (
    select cursor, octet_length(payload) as size from feed_items
    where feed = (j.value ->> 0)::bigint and cursor < (j.value ->> 1)::bigint
    order by cursor desc limit :limit) y) as items
from json_rows(:sources) j;

-- name: searched_results
-- row: ItemRow
-- Read the input and the output of each `[queue, serial]` pair in `items`.
select t.serial as position, t.task_id as ref, q.name as place,
  (select cast(r.output as blob) from results r where r.serial = t.serial order by r.result + 0 desc limit 1) as content,
  t.serial, t.task_id, l.kind as task_kind, b.title, cast(b.brief as blob) as brief
from json_rows(:items) j cross join tasks t on t.serial = (j.value ->> 1)::bigint
  cross join queues q on q.queue = t.queue cross join lanes l on l.lane = t.lane
  cross join briefs b on b.serial = t.serial;

-- name: searched_notes
-- row: ItemRow
-- Read each `[queue, note]` pair in `items`. The notes of a done task are omitted, as part of its result.
select n.note as position, n.note_id as ref, q.name as place, cast(n.text as blob) as content,
  t.serial, t.task_id, (select kind from lanes where lane = t.lane) as task_kind, null::text as title, null as brief
from json_rows(:items) j cross join notes n on n.note = (j.value ->> 1)::bigint
  cross join queues q on q.queue = n.queue left join tasks t on t.serial = n.serial
where coalesce(t.state, 0) <> 3;

-- name: searched_feed_items
-- row: ItemRow
-- Read each `[feed, cursor]` pair in `items`.
select i.cursor as position, f.name || '/' || i.cursor as ref, f.name as place, cast(i.payload as blob) as content,
  null::bigint as serial, null::text as task_id, null::text as task_kind, null::text as title, null as brief
from json_rows(:items) j
  cross join feed_items i on i.feed = (j.value ->> 0)::bigint and i.cursor = (j.value ->> 1)::bigint
  cross join feeds f on f.feed = i.feed;
