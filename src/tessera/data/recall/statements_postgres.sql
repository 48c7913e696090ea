-- name: catch_up_from
-- row: Text
-- Read the position of the index backfill after an upgrade. There is no row once it is complete.
select words as value from meta where name = 'catch_up';

-- name: index_noun
-- Replace the indexed words of a record or object.
insert into nouns_words (noun, words)
select noun, {tsvector} from nouns where in_bucket = :in_bucket and place = :place and key = :key
on conflict (noun) do update set words = excluded.words;

-- name: index_reflex
-- Replace the indexed words of a reflex or tombstone.
insert into reflexes_words (noun, step, dead_end)
select noun, vector_of('', case when cast(:warns as bigint) = 0 then :text else '' end),
  vector_of('', case when cast(:warns as bigint) = 0 then '' else :text end)
from nouns where in_bucket = 0 and place = :store and key = :key
on conflict (noun) do update set step = excluded.step, dead_end = excluded.dead_end;

-- name: index_reflex_parts
-- Replace the indexed trigrams of a reflex or tombstone.
insert into reflexes_parts (noun, step, dead_end)
select noun, parts_of(case when cast(:warns as bigint) = 0 then :text else '' end),
  parts_of(case when cast(:warns as bigint) = 0 then '' else :text end)
from nouns where in_bucket = 0 and place = :store and key = :key
on conflict (noun) do update set step = excluded.step, dead_end = excluded.dead_end;

-- name: find_noun_counts
-- row: Scalar
-- Count all entries (by an estimate above 2,000), and then those with each of the terms that `candidates.py` encodes.
-- Here and below, tombstones are limited to `queues`, a JSON array of names, unless that is null.
-- Counting reads every match from the table, so a large store estimates its frequent terms from a sample.
with total as materialized (
  select case when count(*) < 2000 then count(*)
    else (select greatest(reltuples, 2000)::bigint from pg_class where oid = 'nouns'::regclass) end as entries
  from (select noun from nouns order by noun limit 2000) f
), sample as materialized (
  select strip(words) as words from nouns_words tablesample system ((select 1e5 / greatest(entries, 1000) from total)) repeatable (0)
)
select value from (
  select -1 as place, entries as value from total
  union all
  select t.place, coalesce(
    case when entries > 10000 then (select count(*) * entries / 1000 from sample where words @@ t.tsquery having count(*) >= 10) end,
    (select count(*) from nouns_words w where w.words @@ t.tsquery and (cast(:queues as text) is null or (
      select n.in_bucket = 1 or n.place <> 'negative.knowledge' or (
        select substring(d.value from '"queue":"([^"]*)"') from records d
        where d.store = n.place and d.key = n.key and d.version = n.version
      ) in (select json_array_elements_text(cast(:queues as json))) from nouns n where n.noun = w.noun))))
  from total, rows from (json_to_recordset(cast(:terms as json)) as (tsquery tsquery)) with ordinality t (tsquery, place)
) c order by place;

-- name: find_nouns
-- row: Candidate
-- Find records and objects with any of the terms. `own` selects (1) or excludes (0) the records in `own_stores`.
with terms as materialized ({weighed_terms})
select n.noun, octet_length(n.text) as size, o.is_own
from (
  select noun, {approximate_rank} as rank from nouns_words where {has_major_term}
  order by rank desc, noun
) w, lateral (select in_bucket, place, key, version, noun, text from nouns where noun = w.noun offset 0) n,
  lateral (select (n.in_bucket = 0 and cast(:own_stores as jsonb) @> to_jsonb(n.place))::integer as is_own) o
where (cast(:anywhere as bigint) = 1 or (n.in_bucket = 0 and n.place = :store)
    or (n.in_bucket = 1 and n.place = :bucket))
  and (cast(:own as bigint) is null or o.is_own = :own)
  and (cast(:queues as text) is null or n.in_bucket = 1 or n.place <> 'negative.knowledge' or (
    select substring(d.value from '"queue":"([^"]*)"') from records d
    where d.store = n.place and d.key = n.key and d.version = n.version
  ) in (select json_array_elements_text(cast(:queues as json))))
order by w.rank desc, w.noun limit :limit;

-- name: find_reflex_counts
-- row: Scalar
-- Count all reflexes or tombstones, and then those with each term.
select value from (
  select -1 as place, count(*) as value from nouns
  where in_bucket = 0 and place = case :warns::bigint when 0 then 'tessera.reflexes' else 'negative.knowledge' end
  union all
  select t.place, (select count(*) from (
      select noun, step as words from reflexes_words where cast(:warns as bigint) = 0 and step @@ t.tsquery
      union all
      select noun, dead_end from reflexes_words where cast(:warns as bigint) = 1 and dead_end @@ t.tsquery
    ) w
    where cast(:queues as text) is null or (select (
      select substring(d.value from '"queue":"([^"]*)"') from records d
      where d.store = n.place and d.key = n.key and d.version = n.version
    ) in (select json_array_elements_text(cast(:queues as json))) from nouns n where n.noun = w.noun))
  from rows from (json_to_recordset(cast(:terms as json)) as (tsquery tsquery)) with ordinality t (tsquery, place)
) c order by place;

-- name: find_reflexes
-- row: ReflexRow
-- Find reflexes or tombstones with any of the terms.
select n.key, r.text
from (
  select w.noun, sum(t.weight * ts_rank(w.words, t.tsquery) / cbrt(length(w.words))) as rank
  from json_to_recordset(cast(:terms as json)) t (tsquery tsquery, weight real),
    lateral (
      select noun, step as words from reflexes_words where cast(:warns as bigint) = 0 and step @@ t.tsquery
      union all
      select noun, dead_end from reflexes_words where cast(:warns as bigint) = 1 and dead_end @@ t.tsquery
    ) w
  group by w.noun order by rank desc, w.noun
) w join reflexes r on r.noun = w.noun join nouns n on n.noun = w.noun
where cast(:queues as text) is null or (
    select substring(d.value from '"queue":"([^"]*)"') from records d
    where d.store = n.place and d.key = n.key and d.version = n.version
  ) in (select json_array_elements_text(cast(:queues as json)))
order by w.rank desc, w.noun limit :limit;

-- name: find_reflexes_by_parts
-- row: ReflexRow
-- Find reflexes or tombstones that share trigrams with misspelled words.
select n.key, r.text
from (select array(select json_array_elements_text(cast(:parts as json))) collate "C" as parts) q, lateral (
  select noun, step as parts from reflexes_parts where cast(:warns as bigint) = 0 and step && q.parts
  union all
  select noun, dead_end from reflexes_parts where cast(:warns as bigint) = 1 and dead_end && q.parts
) w join reflexes r on r.noun = w.noun join nouns n on n.noun = w.noun
where cast(:queues as text) is null or (
    select substring(d.value from '"queue":"([^"]*)"') from records d
    where d.store = n.place and d.key = n.key and d.version = n.version
  ) in (select json_array_elements_text(cast(:queues as json)))
order by (select count(*) from unnest(w.parts) p (part) where part = any (q.parts))::real
  / sqrt(1 + cardinality(w.parts)) desc, n.noun limit :limit;

-- name: remove_nouns_words
-- Delete the indexed words of records or objects, given a JSON array of keys.
delete from nouns_words where noun = any (array(
  select (select noun from nouns where in_bucket = :in_bucket and place = :place and key = j.value)
  from json_array_elements_text(cast(:keys as json)) j (value)));

-- name: remove_reflexes_words
-- Delete the indexed words of reflexes or tombstones, given a JSON array of keys.
delete from reflexes_words where noun = any (array(
  select (select noun from nouns where in_bucket = :in_bucket and place = :place and key = j.value)
  from json_array_elements_text(cast(:keys as json)) j (value)));

-- name: remove_reflexes_parts
-- Delete the indexed trigrams of reflexes or tombstones, given a JSON array of keys.
delete from reflexes_parts where noun = any (array(
  select (select noun from nouns where in_bucket = :in_bucket and place = :place and key = j.value)
  from json_array_elements_text(cast(:keys as json)) j (value)));

-- name: remove_reflexes
-- Delete the texts that reflexes or tombstones are matched by, given a JSON array of keys.
delete from reflexes where noun = any (array(
  select (select noun from nouns where in_bucket = :in_bucket and place = :place and key = j.value)
  from json_array_elements_text(cast(:keys as json)) j (value)));

-- name: remove_nouns
-- Delete the index entries of records or objects, given a JSON array of keys.
delete from nouns where noun = any (array(
  select (select noun from nouns where in_bucket = :in_bucket and place = :place and key = j.value)
  from json_array_elements_text(cast(:keys as json)) j (value)));

-- name: files_named
-- row: NamedFileRow
-- Find the blobs whose hash is in `names` (a JSON array), and the objects whose key is. Look in the buckets that
-- `names` has, and in the first `buckets` others.
with given (name) as (select json_array_elements_text(cast(:names as json))),
searched (bucket, name) as (
  select u.bucket, u.name from given g join buckets u on u.name = g.name
  union
  select f.bucket, f.name from (select bucket, name from buckets order by name limit :buckets) f)
select s.name as bucket, l.key, l.size from searched s, given g, lateral (
  select o.key, o.size
  from object_heads h join objects o on o.bucket = h.bucket and o.key = h.key and o.version = h.version
  where h.bucket = s.bucket and h.key = g.name limit 1) l
union all
select '', b.sha256, b.size from given g join blobs b on b.sha256 = g.name
order by 1, 2;
