-- name: remove_records
-- Delete all versions of records, given a JSON array of keys.
-- `offset 0` forces one lookup per key. Otherwise a young store's plan reads the whole record store.
delete from records where (store, key) in (select cast(:store as text), json_array_elements_text(cast(:keys as json)) offset 0);

-- name: remove_record_heads
-- Delete the heads of records, given a JSON array of keys.
-- `offset 0` forces one lookup per key. Otherwise a young store's plan reads the whole record store.
delete from record_heads where (store, key) in (select cast(:store as text), json_array_elements_text(cast(:keys as json)) offset 0);

-- name: records_page
-- row: RecordRow
-- List the latest versions of a store's records within a key range, in byte order.
-- `limit 1` rules out a merge join, which would read all versions of all earlier keys.
select h.store, h.key, h.version, r.value, r.created_at
from record_heads h, lateral (
  select value, created_at from records where store = h.store and key = h.key and version = h.version limit 1) r
where h.store = :store and h.key >= :first and h.key < :beyond and h.key <> :after order by h.key limit :limit;

-- name: records_page_sizes
-- row: Scalar
-- List the value sizes for `records_page`, without reading the values.
select octet_length(r.value) as value
from record_heads h, lateral (
  select value, created_at from records where store = h.store and key = h.key and version = h.version limit 1) r
where h.store = :store and h.key >= :first and h.key < :beyond and h.key <> :after order by h.key limit :limit;

-- name: dead_ends_page
-- row: RecordSizeRow
-- List the tombstones of `queues` (a JSON array of names) within a key range, reading at most one page per queue.
select i.key, i.size from json_array_elements_text(cast(:queues as json)) u (value) join lateral (
  select d.key, octet_length(d.value) as size from records d
  where d.store = 'negative.knowledge' and substring(d.value from '"queue":"([^"]*)"') = u.value
    and d.key >= :first and d.key < :beyond and d.key <> :after
  order by d.key limit :limit) i on true
order by i.key limit :limit;

-- name: first_versions
-- row: RecordRow
-- Read the first versions of the records in `keys` (a JSON array).
select r.store, r.key, r.version, r.value, r.created_at
from json_array_elements_text(cast(:keys as json)) j (value), lateral (
  select store, key, version, value, created_at from records
  where store = :store and key = j.value and version = 1 limit 1) r
order by r.key;

-- name: set_meta
-- Set a metadata value. Numbers and text are stored in separate columns.
insert into meta (name, value, words)
select :name, case when g.given ~ '^-?[0-9]+$' then g.given::bigint end,
  case when g.given !~ '^-?[0-9]+$' then g.given end
from (select cast(:value as text) as given) g
on conflict (name) do update set value = excluded.value, words = excluded.words;
