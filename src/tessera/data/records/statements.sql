-- name: feed_named
-- row: FeedRow
-- Find a feed by name.
select feed, name, head, updated_at from feeds where name = :name;

-- name: feeds_page
-- row: FeedRow
-- List feeds by name.
select feed, name, head, updated_at from feeds where name > :after order by name limit :limit;

-- name: feed_items
-- row: FeedItemRow
-- List a feed's items after a cursor.
select cursor, payload, published_at from feed_items where feed = :feed and cursor > :after
order by cursor limit :limit;

-- name: feed_items_sizes
-- row: Scalar
-- List the payload sizes of a feed's items after a cursor, without reading the payloads.
select octet_length(payload) as value from feed_items where feed = :feed and cursor > :after
order by cursor limit :limit;

-- name: feed_items_before
-- row: FeedExcerptRow
-- List a feed's items before a cursor, newest first, with the first `chars` characters of each payload.
select cursor, substr(payload, 1, cast(:chars as integer)) as excerpt, octet_length(payload) as size, published_at
from feed_items where feed = :feed and cursor < :before
order by cursor desc limit :limit;

-- name: add_feed
-- Create a feed, ahead of inserting its first item.
insert into feeds (name, head, updated_at) values (:name, :head, :now);

-- name: move_feed
-- Advance a feed's head by one, unless another transaction already did.
update feeds set head = head + 1, updated_at = :now where feed = :feed and head = :head;

-- name: add_feed_item
-- Insert a feed item at a cursor.
insert into feed_items (feed, cursor, payload, published_at)
values ((select feed from feeds where name = :name), :cursor, :payload, :now);

-- name: record_head
-- row: RecordHeadRow
-- Read a record's latest version number.
select store, key, version from record_heads where store = :store and key = :key;

-- name: each_record_head
-- row: RecordHeadRow
-- Read the latest version numbers for a JSON array of [store, key] pairs, omitting unknown records.
select h.store, h.key, h.version from json_rows(:records) j cross join record_heads h
  on h.store = j.value ->> 0 and h.key = j.value ->> 1;

-- name: record_latest
-- row: RecordRow
-- Read the latest version of a record.
select r.store, r.key, r.version, r.value, r.created_at
from record_heads h cross join records r on r.store = h.store and r.key = h.key and r.version = h.version
where h.store = :store and h.key = :key;

-- name: record_version
-- row: RecordRow
-- Read a specific version of a record.
select store, key, version, value, created_at from records
where store = :store and key = :key and version = :version;

-- name: record_versions
-- row: RecordRow
-- List a record's versions, oldest first.
select store, key, version, value, created_at from records
where store = :store and key = :key and version > :after order by version limit :limit;

-- name: record_versions_sizes
-- row: Scalar
-- List the value sizes for `record_versions`, without reading the values.
select octet_length(value) as value from records
where store = :store and key = :key and version > :after order by version limit :limit;

-- name: record_versions_before
-- row: RecordVersionRow
-- List a record's versions below a number, newest first, without their values.
select version, octet_length(value) as size, created_at from records
where store = :store and key = :key and version < :before order by version desc limit :limit;

-- name: records_page
-- row: RecordRow
-- List the latest versions of a store's records within a key range, in byte order.
select r.store, r.key, r.version, r.value, r.created_at
from record_heads h cross join records r on r.store = h.store and r.key = h.key and r.version = h.version
where h.store = :store and h.key >= :first and h.key < :beyond and h.key <> :after order by h.key limit :limit;

-- name: records_page_sizes
-- row: Scalar
-- List the value sizes for `records_page`, without reading the values.
select octet_length(r.value) as value
from record_heads h cross join records r on r.store = h.store and r.key = h.key and r.version = h.version
where h.store = :store and h.key >= :first and h.key < :beyond and h.key <> :after order by h.key limit :limit;

-- name: dead_ends_page
-- row: RecordSizeRow
-- List the tombstones of `queues` (a JSON array of names) within a key range, reading at most one page per queue.
select i.key, i.value as size from json_each(:queues) u cross join json_each((
  select json_group_object(y.key, y.size) from (
    select d.key, octet_length(d.value) as size from records d indexed by dead_ends_by_queue
    where d.store glob 'negative.knowledge' and case when json_valid(d.value) then d.value ->> 'queue' end = u.value
      and d.key >= :first and d.key < :beyond and d.key <> :after
    order by d.key limit :limit) y)) i
order by i.key limit :limit;

-- name: first_versions
-- row: RecordRow
-- Read the first versions of the records in `keys` (a JSON array).
select r.store, r.key, r.version, r.value, r.created_at
from json_each(:keys) j cross join records r on r.store = :store and r.key = j.value and r.version = 1
order by r.key;

-- name: stores_page
-- row: Text
-- List record store names, using one index seek per store however many records it holds.
with recursive s (value) as (
  select min(store) from record_heads where store > :after
  union all
  select (select min(store) from record_heads where store > s.value) from s where s.value is not null)
select value from s where value is not null limit :limit;

-- name: insert_record
-- Insert a record version.
insert into records (store, key, version, value, created_at) values (:store, :key, :version, :value, :created_at);

-- name: insert_record_head
-- Create the head of a new record.
insert into record_heads (store, key, version) values (:store, :key, :version);

-- name: move_record_head
-- Advance a record's head, unless it has changed since it was read.
update record_heads set version = :version where store = :store and key = :key and version = :read_version;

-- name: remove_records
-- Delete all versions of records, given a JSON array of keys.
delete from records where store = :store and key in (select value from json_each(:keys));

-- name: remove_record_heads
-- Delete the heads of records, given a JSON array of keys.
delete from record_heads where store = :store and key in (select value from json_each(:keys));

-- name: erased_versions
-- row: ErasedVersion
-- Read the last erased versions for a JSON array of hashed names.
select e.name_hash, e.version from json_each(:hashes) j cross join erased_versions e on e.name_hash = j.value;

-- name: erased_versions_page
-- row: ErasedVersion
-- List the last erased versions by hash.
select name_hash, version from erased_versions where name_hash > :after order by name_hash limit :limit;

-- name: save_erased_version
-- Record an erased version, unless a later one is recorded.
insert into erased_versions (name_hash, version) values (:name_hash, :version)
on conflict (name_hash) do update set
  version = case when excluded.version > erased_versions.version then excluded.version else erased_versions.version end;

-- name: dead_end_owners
-- row: DeadEndOwner
-- List the ids of tasks that have a tombstone, and whether each still exists.
select h.key as task_id, (select count(*) from tasks t where t.task_id = h.key) as has_task
from record_heads h where h.store = :store and h.key > :after order by h.key limit :limit;

-- name: epoch
-- row: Scalar
-- The current epoch, which exceeds every number issued before the last restore. Zero if never restored.
select coalesce((select value from meta where name = 'epoch'), 0) as value;

-- name: set_meta
-- Set a metadata value.
insert into meta (name, value) values (:name, :value) on conflict (name) do update set value = excluded.value;
