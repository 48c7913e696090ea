-- name: blob_named
-- row: BlobRow
-- Find a blob by its hash.
select sha256, size, created_at, upload, stands_alone from blobs where sha256 = :sha256;

-- name: chunk
-- row: ChunkRow
-- Read one chunk of an upload.
select bytes from chunks where upload = :upload and chunk = :chunk;

-- name: upload_named
-- row: UploadRow
-- Find an upload in progress.
select upload, chunks, size from uploads where upload = :upload;

-- name: upload_left_behind
-- row: UploadRow
-- Find the upload that expired first.
select upload, chunks, size from uploads where expires_at <= :now order by expires_at limit 1;

-- name: last_chunks
-- row: Scalar
-- List the numbers of an upload's last chunks, highest first.
select chunk as value from chunks where upload = :upload order by chunk desc limit :limit;

-- name: begin_upload
-- Start an upload.
insert into uploads (upload, chunks, size, expires_at) values (:upload, :chunks, :size, :expires_at);

-- name: extend_upload
-- Count one more chunk in an upload, provided that it is the next in sequence.
update uploads set chunks = chunks + 1, size = size + :size, expires_at = :expires_at
where upload = :upload and chunks = :chunk;

-- name: add_chunk
-- Store a chunk.
insert into chunks (upload, chunk, bytes) values (:upload, :chunk, :bytes);

-- name: expire_upload
-- Mark an upload as expired, so that the sweep deletes it.
update uploads set expires_at = :now where upload = :upload;

-- name: shrink_upload
-- Lower an upload's chunk count during a sweep, so that the remainder cannot be published.
update uploads set chunks = :chunks where upload = :upload;

-- name: drop_chunks
-- Delete an upload's chunks, starting at the given number.
delete from chunks where upload = :upload and chunk >= :chunk;

-- name: end_upload
-- Delete the row of an upload that was published or fully swept.
delete from uploads where upload = :upload;

-- name: add_blob
-- Publish a blob, making its content readable.
insert into blobs (sha256, size, created_at, upload, stands_alone)
values (:sha256, :size, :now, :upload, :stands_alone);

-- name: keep_blob
-- Mark a blob as stored in its own right, so that it outlives the object versions that use it.
update blobs set stands_alone = 1 where sha256 = :sha256;

-- name: mend_blob
-- Replace a blob's damaged chunks with an intact upload, unless another transaction already did.
update blobs set upload = :upload where sha256 = :sha256 and upload is not distinct from :damaged;

-- name: bucket_named
-- row: BucketRow
-- Find a bucket by name. Built-in buckets report the store's creation time.
select bucket, name, description, objects, bytes,
  coalesce(created_at, (select min(applied_at) from migrations)) as created_at
from buckets where name = :name;

-- name: buckets_page
-- row: BucketRow
-- List buckets by name.
select bucket, name, description, objects, bytes,
  coalesce(created_at, (select min(applied_at) from migrations)) as created_at
from buckets where name > :after order by name limit :limit;

-- name: add_bucket
-- Create a bucket.
insert into buckets (name, description, created_at) values (:name, :description, :now);

-- name: describe_bucket
-- Update a bucket's description.
update buckets set description = :description where bucket = :bucket;

-- name: change_bucket
-- Adjust a bucket's totals for a new object version.
update buckets set objects = objects + :objects, bytes = bytes + :bytes where bucket = :bucket;

-- name: object_head
-- row: ObjectRow
-- Read the latest version of an object.
select o.key, o.version, o.sha256, o.size, o.content_type, o.created_at
from object_heads h cross join objects o on o.bucket = h.bucket and o.key = h.key and o.version = h.version
where h.bucket = :bucket and h.key = :key;

-- name: object_version
-- row: ObjectRow
-- Read a specific version of an object.
select key, version, sha256, size, content_type, created_at from objects
where bucket = :bucket and key = :key and version = :version;

-- name: object_versions
-- row: ObjectRow
-- List an object's versions, oldest first.
select key, version, sha256, size, content_type, created_at from objects
where bucket = :bucket and key = :key and version > :after order by version limit :limit;

-- name: object_versions_before
-- row: ObjectRow
-- List an object's versions below a number, newest first.
select key, version, sha256, size, content_type, created_at from objects
where bucket = :bucket and key = :key and version < :before order by version desc limit :limit;

-- name: objects_page
-- row: ObjectRow
-- List the latest versions of a bucket's objects within a key range, in byte order.
select o.key, o.version, o.sha256, o.size, o.content_type, o.created_at
from object_heads h cross join objects o on o.bucket = h.bucket and o.key = h.key and o.version = h.version
where h.bucket = :bucket and h.key >= :first and h.key < :beyond and h.key <> :after order by h.key limit :limit;

-- name: add_object
-- Insert an object version.
insert into objects (bucket, key, version, sha256, size, content_type, created_at)
values (:bucket, :key, :version, :sha256, :size, :content_type, :now);

-- name: add_object_head
-- Create the head of a new object.
insert into object_heads (bucket, key, version) values (:bucket, :key, :version);

-- name: move_object_head
-- Advance an object's head to the next version, unless another transaction already did.
update object_heads set version = :version where bucket = :bucket and key = :key and version = :version - 1;
