-- name: objects_page
-- row: ObjectRow
-- List the latest versions of a bucket's objects within a key range, in byte order.
-- `limit 1` rules out a merge join, which would read all versions of all earlier keys.
select h.key, h.version, o.sha256, o.size, o.content_type, o.created_at
from object_heads h, lateral (
  select sha256, size, content_type, created_at from objects
  where bucket = h.bucket and key = h.key and version = h.version limit 1) o
where h.bucket = :bucket and h.key >= :first and h.key < :beyond and h.key <> :after order by h.key limit :limit;
