-- name: unindexed_items
-- row: ItemKey
-- List the next results, notes and feed items without search entries, up to `limit` of each.
select kind, position, owner, size from (
  select 0 as kind, r.serial as position, t.queue as owner,
    octet_length(r.output) + coalesce((select octet_length(brief) from briefs where serial = r.serial), 0) as size
  from results r indexed by results_unindexed cross join tasks t on t.serial = r.serial
  where r.is_indexed = 0 and r.ok = 1 and r.serial > :serial order by r.serial limit :limit) s
union all
select kind, position, owner, size from (
  select 1 as kind, note as position, queue as owner, octet_length(text) as size from notes indexed by notes_unindexed
  where is_indexed = 0 and note > :note order by note limit :limit) n
union all
select kind, position, owner, size from (
  select 2 as kind, cursor as position, feed as owner, octet_length(payload) as size
  from feed_items indexed by feed_items_unindexed
  where is_indexed = 0 and (feed, cursor) > (:feed, :cursor) order by feed, cursor limit :limit) f;

-- name: count_unindexed_items
-- row: Scalar
-- Count the results, notes and feed items without search entries.
select (select count(*) from results indexed by results_unindexed where is_indexed = 0 and ok = 1)
  + (select count(*) from notes indexed by notes_unindexed where is_indexed = 0)
  + (select count(*) from feed_items indexed by feed_items_unindexed where is_indexed = 0) as value;

-- name: searched_results
-- row: ItemRow
-- Read the input and the output of each `[queue, serial]` pair in `items`.
select 0 as kind, t.serial as position, t.queue as owner, t.task_id as ref, q.name as place,
  (select cast(r.output as blob) from results r where r.serial = t.serial order by r.result + 0 desc limit 1) as content,
  t.serial, t.task_id, l.kind as task_kind, t.state, q.workspace_id, b.title, cast(b.brief as blob) as brief
from json_rows(:items) j cross join tasks t on t.serial = (j.value ->> 1)::bigint
  cross join queues q on q.queue = t.queue cross join lanes l on l.lane = t.lane
  left join briefs b on b.serial = t.serial;

-- name: searched_notes
-- row: ItemRow
-- Read each `[queue, note]` pair in `items`.
select 1 as kind, n.note as position, n.queue as owner, n.note_id as ref, q.name as place, cast(n.text as blob) as content,
  t.serial, t.task_id, (select kind from lanes where lane = t.lane) as task_kind, t.state, q.workspace_id,
  null::text as title, null as brief
from json_rows(:items) j cross join notes n on n.note = (j.value ->> 1)::bigint
  cross join queues q on q.queue = n.queue left join tasks t on t.serial = n.serial;

-- name: searched_feed_items
-- row: ItemRow
-- Read each `[feed, cursor]` pair in `items`.
select 2 as kind, i.cursor as position, i.feed as owner, f.name || '/' || i.cursor as ref, f.name as place,
  cast(i.payload as blob) as content, null::bigint as serial, null::text as task_id, null::text as task_kind,
  null::bigint as state, null::text as workspace_id, null::text as title, null as brief
from json_rows(:items) j
  cross join feed_items i on i.feed = (j.value ->> 0)::bigint and i.cursor = (j.value ->> 1)::bigint
  cross join feeds f on f.feed = i.feed;

-- name: mark_result_indexed
-- Mark a result as indexed, unless another transaction has indexed, emptied or removed it.
update results set is_indexed = 1
where serial = :position and ok = 1 and is_indexed = 0 and (output <> '' or :content_size::bigint = 0);

-- name: mark_note_indexed
-- Mark a note as indexed, unless another transaction has indexed, moved or removed it.
update notes set is_indexed = 1 where note = :position and note_id = :ref and queue = :owner and is_indexed = 0;

-- name: mark_feed_item_indexed
-- Mark a feed item as indexed, unless another transaction has indexed or removed it.
update feed_items set is_indexed = 1 where feed = :owner and cursor = :position and is_indexed = 0;

-- name: add_search_entry
-- Insert the search entry of one part of an item.
insert into search_entries (kind, position, owner, part, size, is_own, is_private)
values (:kind, :position, :owner, :part, :size, :is_own, :is_private);

-- The full-text statements below use FTS5. PostgreSQL overrides them.

-- name: index_search_entry
-- Replace the indexed words of a search entry.
insert or replace into search_words (rowid, title, text)
values ((select entry from search_entries where kind = :kind and position = :position and owner = :owner and part = :part),
  :title, :text);

-- name: find_item_counts
-- row: Scalar
-- Count the items of a scope, and then the indexed ones with each of the terms that `lookups.py` encodes.
select value from (
  select -1 as place, ({searchable_items}) as value
  union all
  select t.key, (select count(*) from search_words w where search_words match t.value ->> 'fts5'
    and (:is_whole or (select {is_in_scope} from search_entries e where e.entry = w.rowid)))
  from json_each(:terms) t
) order by place;

-- name: find_items
-- row: ItemKey
-- Find the items of a scope with any of the terms, among Tessera's own (`own` is 1) or the others.
-- A result's rank adds those of its best output, its best private input and its best note.
select kind, position, owner, max(size) as size from (
  select case when ({done_task}) is null then e.kind else 0 end as kind, coalesce(({done_task}), e.position) as position,
    e.owner, max(e.size) as size, min(w.rank) as rank
  from search_words w cross join search_entries e on e.entry = w.rowid
  where search_words match (select group_concat(value ->> 'fts5', ' OR ') from json_each(:terms))
    and e.is_own = :own and {is_in_scope}
  group by 1, 2, 3, e.kind, e.is_private)
group by kind, position, owner order by sum(rank), position desc limit :limit;
