-- name: index_search_entry
-- Replace the indexed words of a search entry.
insert into search_words (entry, words)
select entry, {tsvector} from search_entries where kind = :kind and position = :position and owner = :owner and part = :part
on conflict (entry) do update set words = excluded.words;

-- name: find_item_counts
-- row: Scalar
-- Count the items of a scope, and then the indexed ones with each of the terms that `lookups.py` encodes.
select value from (
  select -1 as place, ({searchable_items}) as value
  union all
  select t.place, (select count(*) from search_words w where w.words @@ t.tsquery
    and (:is_whole::bigint = 1 or (select {is_in_scope} from search_entries e where e.entry = w.entry)))
  from rows from (json_to_recordset(cast(:terms as json)) as (tsquery tsquery)) with ordinality t (tsquery, place)
) c order by place;

-- name: find_items
-- row: ItemKey
-- Find the items of a scope with any of the terms, among Tessera's own (`own` is 1) or the others.
with terms as materialized ({weighed_terms})
select kind, position, owner, max(size) as size from (
  select case when ({done_task}) is null then e.kind else 0 end as kind, coalesce(({done_task}), e.position) as position,
    e.owner, max(e.size) as size, max(w.rank) as rank
  from (select entry, {approximate_rank} as rank from search_words where {has_major_term}) w,
    lateral (select kind, position, owner, size, is_own, is_private from search_entries where entry = w.entry offset 0) e
  where e.is_own = :own and {is_in_scope}
  group by 1, 2, 3, e.kind, e.is_private) f
group by kind, position, owner order by sum(rank) desc, position desc limit :limit;
