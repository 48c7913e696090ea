-- name: catch_up_from
-- row: Text
-- Read the position of the index backfill after an upgrade. There is no row once it is complete.
select words as value from meta where name = 'catch_up';

-- name: index_noun
-- Replace the indexed words of a record or object.
insert into nouns_words (noun, words)
select noun, vector_of(:title, :text) from nouns where in_bucket = :in_bucket and place = :place and key = :key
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

-- name: find_nouns
-- row: FoundNoun
-- Find records and objects that contain all or any of the terms. Words in the title weigh four times as much.
-- Tombstones are limited to `queues`, a JSON array of names, unless that is null.
select n.in_bucket, n.place, n.key, n.version, n.size, n.sha256, n.title, n.text, w.rank
from (
  select noun, ts_rank(array[0.25, 0.25, 0.25, 1.0]::real[], words, q.query, 1)::double precision as rank
  from nouns_words, query_of(cast(:phrases as json), cast(:every as bigint) = 1) q (query) where words @@ q.query
) w join nouns n on n.noun = w.noun
where (cast(:anywhere as bigint) = 1 or (n.in_bucket = 0 and n.place = :store)
    or (n.in_bucket = 1 and n.place = :bucket))
  and (cast(:queues as text) is null or n.in_bucket = 1 or n.place <> 'negative.knowledge' or (
    select substring(d.value from '"queue":"([^"]*)"') from records d
    where d.store = n.place and d.key = n.key and d.version = n.version
  ) in (select json_array_elements_text(cast(:queues as json))))
order by w.rank desc, n.noun limit :limit;

-- name: find_steps
-- row: ReflexRow
-- Find reflexes that contain any of the terms.
select n.key, r.text
from reflexes_words w, query_of(cast(:phrases as json), false) q (query), reflexes r, nouns n
where w.step @@ q.query and r.noun = w.noun and n.noun = w.noun
order by ts_rank(w.step, q.query, 1) desc, n.noun limit :limit;

-- name: find_dead_ends
-- row: ReflexRow
-- Find the tombstones of `queues` (null for all) that contain any of the terms.
select n.key, r.text
from reflexes_words w, query_of(cast(:phrases as json), false) q (query), reflexes r, nouns n
where w.dead_end @@ q.query and r.noun = w.noun and n.noun = w.noun
  and (cast(:queues as text) is null or (
    select substring(d.value from '"queue":"([^"]*)"') from records d
    where d.store = n.place and d.key = n.key and d.version = n.version
  ) in (select json_array_elements_text(cast(:queues as json))))
order by ts_rank(w.dead_end, q.query, 1) desc, n.noun limit :limit;

-- name: find_steps_by_parts
-- row: ReflexRow
-- Find reflexes that share trigrams with misspelled words, best match first.
select n.key, r.text
from (select array(select json_array_elements_text(cast(:parts as json))) collate "C" as parts) q,
  reflexes_parts w, reflexes r, nouns n
where w.step && q.parts and r.noun = w.noun and n.noun = w.noun
order by (select count(*) from unnest(w.step) p (part) where part = any (q.parts))::real
  / sqrt(1 + cardinality(w.step)) desc, n.noun limit :limit;

-- name: find_dead_ends_by_parts
-- row: ReflexRow
-- Find the tombstones of `queues` (null for all) that share trigrams with misspelled words, best match first.
select n.key, r.text
from (select array(select json_array_elements_text(cast(:parts as json))) collate "C" as parts) q,
  reflexes_parts w, reflexes r, nouns n
where w.dead_end && q.parts and r.noun = w.noun and n.noun = w.noun
  and (cast(:queues as text) is null or (
    select substring(d.value from '"queue":"([^"]*)"') from records d
    where d.store = n.place and d.key = n.key and d.version = n.version
  ) in (select json_array_elements_text(cast(:queues as json))))
order by (select count(*) from unnest(w.dead_end) p (part) where part = any (q.parts))::real
  / sqrt(1 + cardinality(w.dead_end)) desc, n.noun limit :limit;

-- name: reflex_words_known
-- row: Text
-- List the terms that occur in at least one reflex, or in a tombstone of `queues` (null for all).
select j.value ->> 0 as value from json_array_elements(cast(:phrases as json)) j (value)
where exists (select 1 from reflexes_words w where w.step @@ query_of(json_build_array(j.value), true))
or exists (
  select 1 from reflexes_words w join nouns n on n.noun = w.noun
  where w.dead_end @@ query_of(json_build_array(j.value), true)
  and (cast(:queues as text) is null or (
    select substring(d.value from '"queue":"([^"]*)"') from records d
    where d.store = n.place and d.key = n.key and d.version = n.version
  ) in (select json_array_elements_text(cast(:queues as json)))));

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

-- name: reflex_texts
-- row: ReflexRow
-- Read the texts that reflexes or tombstones are matched by, given a JSON array of keys.
select n.key, r.text from json_array_elements_text(cast(:keys as json)) j (value)
  join lateral (select noun, key from nouns where in_bucket = 0 and place = :store and key = j.value offset 0) n on true
  join reflexes r on r.noun = n.noun;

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
