-- Row locks that are taken before the statement of the same name reads a row that another transaction could
-- change. Each lock is a separate statement, so the read that follows sees whatever was committed during the
-- wait.

-- name: object_head
-- Lock an object's head before adding a version.
select h.version from object_heads h where h.bucket = :bucket and h.key = :key for no key update;

-- name: upload_named
-- Lock an upload in progress, so that a sweep cannot delete it.
select u.chunks from uploads u where u.upload = :upload for no key update;

-- name: blob_named
-- Lock a blob, whose damaged chunks another upload could replace.
select b.size from blobs b where b.sha256 = :sha256 for no key update;
