-- name: add_noun
-- Insert or update the index entry of a record or object.
insert into nouns (in_bucket, place, key, version, size, sha256, title, text)
values (:in_bucket, :place, :key, :version, :size, :sha256, :title, :text)
on conflict (in_bucket, place, key) do update set version = excluded.version, size = excluded.size,
  sha256 = excluded.sha256, title = excluded.title, text = excluded.text;

-- name: add_reflex
-- Store the text that a reflex or tombstone is matched by. It is empty if the record no longer is one.
insert into reflexes (noun, warns, text)
select noun, :warns::smallint, :text from nouns where in_bucket = 0 and place = :store and key = :key
on conflict (noun) do update set text = excluded.text;

-- name: step_for
-- row: ReflexRow
-- Find reflexes whose first line equals the text. Only a line break sorts before a space.
select n.key, r.text from reflexes r cross join nouns n on n.noun = r.noun
where r.warns = 0 and r.text >= :text and r.text < :text || ' ' order by n.key limit :limit;

-- name: noun_title
-- row: Text
-- Read the indexed title of a record or object.
select title as value from nouns where in_bucket = :in_bucket and place = :place and key = :key;

-- name: files_named
-- row: NamedFileRow
-- Find the blobs whose hash is in `names` (a JSON array), and the objects whose key is. Look in the buckets that
-- `names` has, and in the first `buckets` others.
with given (name) as (select value from json_each(:names)),
searched (bucket, name) as (
  select u.bucket, u.name from given g cross join buckets u on u.name = g.name
  union
  select f.bucket, f.name from (select bucket, name from buckets order by name limit :buckets) f)
select s.name as bucket, o.key, o.size
from searched s cross join given g cross join object_heads h on h.bucket = s.bucket and h.key = g.name
  cross join objects o on o.bucket = h.bucket and o.key = h.key and o.version = h.version
union all
select '', b.sha256, b.size from given g cross join blobs b on b.sha256 = g.name
order by 1, 2;

-- name: record_lasts
-- row: VersionRow
-- List a record's recent versions, newest first.
select version, octet_length(value) as size, created_at from records
where store = :store and key = :key order by version desc limit :limit;

-- name: object_lasts
-- row: VersionRow
-- List an object's recent versions, newest first.
select version, size, created_at from objects
where bucket = :bucket and key = :key order by version desc limit :limit;

-- name: record_slice
-- row: SliceRow
-- Read a byte range of a record's value.
select version, octet_length(value)::bigint as size, substr(cast(value as blob), :first::integer + 1, :length::integer) as bytes
from records where store = :store and key = :key and version = :version;

-- name: record_bytes
-- row: ChunkRow
-- Read a record's latest value as bytes, even if it is not valid text.
select cast(r.value as blob) as bytes
from record_heads h cross join records r on r.store = h.store and r.key = h.key and r.version = h.version
where h.store = :store and h.key = :key;

-- name: chunk_slice
-- row: ChunkRow
-- Read a byte range of one chunk of an upload.
select substr(bytes, :first::integer + 1, :length::integer) as bytes from chunks where upload = :upload and chunk = :chunk;

-- name: brief_beginning
-- row: BriefStart
-- Read the first bytes of a task's brief. Workspace tasks are excluded, because their briefs are private.
select substr(cast(brief as blob), 1, :bytes::integer) as bytes, b.title
from tasks t cross join briefs b on b.serial = t.serial cross join queues q on q.queue = t.queue
where t.task_id = :task_id and q.workspace_id is null;

-- name: catch_up_from
-- row: Text
-- Read the position of the index backfill after an upgrade. There is no row once it is complete.
select value from meta where name = 'catch_up';

-- name: records_left
-- row: UnindexedRow
-- List the next records that have not been indexed yet.
select 0 as in_bucket, h.store as place, h.key, h.version, octet_length(r.value) as size
from record_heads h cross join records r on r.store = h.store and r.key = h.key and r.version = h.version
where (h.store, h.key) > (:place, :key)
  and not exists (select 1 from nouns n where n.in_bucket = 0 and n.place = h.store and n.key = h.key)
order by h.store, h.key limit :limit;

-- name: objects_left
-- row: UnindexedRow
-- List the next objects that have not been indexed yet.
select 1 as in_bucket, b.name as place, h.key, h.version, o.size
from buckets b cross join object_heads h on h.bucket = b.bucket
  cross join objects o on o.bucket = h.bucket and o.key = h.key and o.version = h.version
where (b.name, h.key) > (:place, :key) and b.name >= :place
  and not exists (select 1 from nouns n where n.in_bucket = 1 and n.place = b.name and n.key = h.key)
order by b.name, h.key limit :limit;

-- name: incomplete_nouns
-- row: UnindexedRow
-- List the next entries whose text does not end with a line break.
select in_bucket, place, key, version, size from nouns indexed by nouns_incomplete
where substr(text, length(text)) <> char(10) order by noun limit :limit;

-- name: backfill_progress
-- row: Scalar
-- Get the number of the first incomplete entry, and then of the last entry. Either is 0 if there is none.
select value from (
  select 0 as place, coalesce((select noun from nouns indexed by nouns_incomplete
    where substr(text, length(text)) <> char(10) order by noun limit 1), 0) as value
  union all
  select 1, coalesce((select max(noun) from nouns), 0)
) p order by place;

-- name: complete_noun
-- Mark an entry as complete, unless another transaction has replaced or removed it.
update nouns set text = text || char(10)
where in_bucket = :in_bucket and place = :place and key = :key and version = :version;

-- name: nouns_numbered
-- row: FoundNoun
-- Read index entries, given a JSON array of their numbers.
select n.in_bucket, n.place, n.key, n.version, n.size, n.sha256, n.title, n.text,
  case when n.in_bucket = 0 and n.place = 'negative.knowledge' then (
    select cast(d.value as blob) from records d where d.store = n.place and d.key = n.key and d.version = n.version
  ) end as tombstone
from nouns n where n.noun in integers(:nouns) order by n.noun;

-- name: end_catch_up
-- Mark the index backfill as complete.
delete from meta where name = 'catch_up';

-- The full-text statements below use FTS5. Other SQL dialects override them.

-- name: index_noun
-- Replace the indexed words of a record or object.
insert or replace into nouns_words (rowid, title, text)
select noun, :title, :text from nouns where in_bucket = :in_bucket and place = :place and key = :key;

-- name: index_reflex
-- Replace the indexed words of a reflex or tombstone.
insert or replace into reflexes_words (rowid, step, dead_end)
select noun, case :warns when 0 then :text else '' end, case :warns when 0 then '' else :text end
from nouns where in_bucket = 0 and place = :store and key = :key;

-- name: index_reflex_parts
-- Replace the indexed trigrams of a reflex or tombstone.
insert or replace into reflexes_parts (rowid, step, dead_end)
select noun, case :warns when 0 then :text else '' end, case :warns when 0 then '' else :text end
from nouns where in_bucket = 0 and place = :store and key = :key;

-- name: find_noun_counts
-- row: Scalar
-- Count all entries (by an estimate above 2,000), and then those with each of the terms that `candidates.py` encodes.
-- Here and below, tombstones are limited to `queues`, a JSON array of names, unless that is null.
select value from (
  select -1 as place, case when count(*) < 2000 then count(*) else (select max(noun) from nouns) end as value
  from (select noun from nouns order by noun limit 2000) f
  union all
  select t.key, (select count(*) from nouns_words w where nouns_words match t.value ->> 'fts5' and (:queues is null or (
    select n.in_bucket = 1 or n.place <> 'negative.knowledge' or (
      select case when json_valid(d.value) then d.value ->> 'queue' end from records d
      where d.store = n.place and d.key = n.key and d.version = n.version
    ) in (select value from json_each(:queues)) from nouns n where n.noun = w.rowid)))
  from json_each(:terms) t
) order by place;

-- name: find_nouns
-- row: Candidate
-- Find records and objects with any of the terms. `own` selects (1) or excludes (0) the records in `own_stores`.
select n.noun, octet_length(n.text) as size, n.in_bucket = 0 and n.place in texts(:own_stores) as is_own
from nouns_words w cross join nouns n on n.noun = w.rowid
where nouns_words match (select group_concat(value ->> 'fts5', ' OR ') from json_each(:terms))
  and (:anywhere or (n.in_bucket = 0 and n.place = :store) or (n.in_bucket = 1 and n.place = :bucket))
  and (:own is null or is_own = :own)
  and (:queues is null or n.in_bucket = 1 or n.place <> 'negative.knowledge' or (
    select case when json_valid(d.value) then d.value ->> 'queue' end from records d
    where d.store = n.place and d.key = n.key and d.version = n.version
  ) in (select value from json_each(:queues)))
order by w.rank limit :limit;

-- name: find_reflex_counts
-- row: Scalar
-- Count all reflexes or tombstones, and then those with each term.
select value from (
  select -1 as place, count(*) as value from nouns
  where in_bucket = 0 and place = case :warns::bigint when 0 then 'tessera.reflexes' else 'negative.knowledge' end
  union all
  select t.key, (select count(*) from reflexes_words w
    where reflexes_words match case :warns when 0 then 'step' else 'dead_end' end || ' : (' || (t.value ->> 'fts5') || ')'
    and (:queues is null or (select (
      select case when json_valid(d.value) then d.value ->> 'queue' end from records d
      where d.store = n.place and d.key = n.key and d.version = n.version
    ) in (select value from json_each(:queues)) from nouns n where n.noun = w.rowid)))
  from json_each(:terms) t
) order by place;

-- name: find_reflexes
-- row: ReflexRow
-- Find reflexes or tombstones with any of the terms.
select n.key, r.text
from reflexes_words w cross join reflexes r on r.noun = w.rowid cross join nouns n on n.noun = r.noun
where reflexes_words match case :warns when 0 then 'step' else 'dead_end' end
    || ' : (' || (select group_concat(value ->> 'fts5', ' OR ') from json_each(:terms)) || ')'
  and (:queues is null or (
    select case when json_valid(d.value) then d.value ->> 'queue' end from records d
    where d.store = n.place and d.key = n.key and d.version = n.version
  ) in (select value from json_each(:queues)))
order by w.rank limit :limit;

-- name: find_reflexes_by_parts
-- row: ReflexRow
-- Find reflexes or tombstones that share trigrams with misspelled words.
select n.key, r.text
from reflexes_parts w cross join reflexes r on r.noun = w.rowid cross join nouns n on n.noun = r.noun
where reflexes_parts match case :warns when 0 then 'step' else 'dead_end' end
    || ' : (' || (select group_concat('"' || value || '"', ' OR ') from json_each(:parts)) || ')'
  and (:queues is null or (
    select case when json_valid(d.value) then d.value ->> 'queue' end from records d
    where d.store = n.place and d.key = n.key and d.version = n.version
  ) in (select value from json_each(:queues)))
order by w.rank limit :limit;

-- name: remove_nouns_words
-- Delete the indexed words of records or objects, given a JSON array of keys.
delete from nouns_words where rowid in (select noun from nouns
  where in_bucket = :in_bucket and place = :place and key in (select value from json_each(:keys)));

-- name: remove_reflexes_words
-- Delete the indexed words of reflexes or tombstones, given a JSON array of keys.
delete from reflexes_words where rowid in (select noun from nouns
  where in_bucket = :in_bucket and place = :place and key in (select value from json_each(:keys)));

-- name: remove_reflexes_parts
-- Delete the indexed trigrams of reflexes or tombstones, given a JSON array of keys.
delete from reflexes_parts where rowid in (select noun from nouns
  where in_bucket = :in_bucket and place = :place and key in (select value from json_each(:keys)));

-- name: remove_reflexes
-- Delete the texts that reflexes or tombstones are matched by, given a JSON array of keys.
delete from reflexes where noun in (select noun from nouns
  where in_bucket = :in_bucket and place = :place and key in (select value from json_each(:keys)));

-- name: remove_nouns
-- Delete the index entries of records or objects, given a JSON array of keys.
delete from nouns where in_bucket = :in_bucket and place = :place and key in (select value from json_each(:keys));

-- name: succeeded_since
-- row: Scalar
-- Count the successful tasks among a task and its successors.
with recursive again (serial, state) as (
  select serial, state from tasks where task_id = :task_id
  union all
  select t.serial, t.state from tasks t join again a on t.requeued_from = a.serial
)
select count(*) as value from again where state = 3;
