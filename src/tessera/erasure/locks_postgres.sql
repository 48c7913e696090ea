-- Locks that are taken before the statement of the same name reads rows that another transaction could change.

-- name: object_heads_to_erase
-- Lock the heads of objects, so that they get no new version.
select h.version from (select cast(:bucket as bigint), json_array_elements_text(cast(:keys as json)) offset 0) j (bucket, value)
  join object_heads h on h.bucket = j.bucket and h.key = j.value
order by h.key for no key update of h;

-- name: blob_uses
-- Lock blobs, so that no new object uses them.
select b.size from json_array_elements_text(cast(:hashes as json)) j (value) join blobs b on b.sha256 = j.value
order by b.sha256 for no key update of b;
