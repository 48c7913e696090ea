-- name: store_file
-- row: OptionalText
-- The path of the SQLite file, which other engines do not have.
select cast(null as text) as value;

-- name: object_heads_to_erase
-- row: VersionToErase
-- The latest versions of objects, given a JSON array of keys.
select o.key, o.version, o.size, o.sha256
from json_array_elements_text(cast(:keys as json)) j (value) join object_heads h on h.bucket = :bucket and h.key = j.value
  join objects o on o.bucket = h.bucket and o.key = h.key and o.version = h.version;

-- name: blob_uses
-- row: BlobUse
-- How the given blobs (a JSON array of hashes) are used, in all and outside a range of keys.
select b.sha256, b.upload, (select count(*) from (select 1 from objects x where x.sha256 = b.sha256 limit :limit) u) as versions,
  case when b.stands_alone = 1
  or exists (select 1 from objects x where x.sha256 = b.sha256 and (x.bucket, x.key) < (:bucket, :first))
  or exists (select 1 from objects x where x.sha256 = b.sha256 and (x.bucket, x.key) >= (:bucket, :beyond))
  then 1 else 0 end as is_shared
from json_array_elements_text(cast(:hashes as json)) j (value) join blobs b on b.sha256 = j.value;

-- name: erase_objects
-- Delete all versions of objects, given a JSON array of keys.
delete from objects where bucket = :bucket and key in (select value from json_array_elements_text(cast(:keys as json)) j (value));

-- name: erase_object_heads
-- Delete the heads of objects, given a JSON array of keys.
delete from object_heads where bucket = :bucket and key in (select value from json_array_elements_text(cast(:keys as json)) j (value));

-- name: erase_blobs
-- Delete blobs, given a JSON array of hashes.
delete from blobs where sha256 in (select value from json_array_elements_text(cast(:hashes as json)) j (value));

-- name: erase_chunks
-- Delete the chunks of uploads, given a JSON array of ids.
delete from chunks where upload in (select value from json_array_elements_text(cast(:uploads as json)) j (value));

-- name: queue_blockers
-- row: QueueBlockers
-- Find the tasks, schedules and undelivered inbox rows of a queue.
select (select ready + leased + waiting + done + dead + cancelled from counts where queue = :queue) as tasks,
  (select min(name) from schedules where queue = :queue) as schedule,
  (select count(*) from inbox where action is not null and replace(payload, '\u0000', '\u0020')::json ->> 'queue' = :name) as inbox;

-- name: exclude_other_transactions
-- Wait for the transactions that may have read a queue's row, and hold back new ones until the commit. Each reads
-- `generation` to validate its caches. Others wait behind this lock, so it gives up soon.
do $$ begin set local lock_timeout = 500; lock table generation in access exclusive mode; end $$;

-- name: count_dead_ends_of_queue
-- row: Scalar
-- Count the tombstones that name a queue.
select count(*) as value from records d
where d.store = 'negative.knowledge' and substring(d.value from '"queue":"([^"]*)"') = :name;
