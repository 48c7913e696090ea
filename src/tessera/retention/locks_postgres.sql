-- Locks that are taken before the statement of the same name reads rows that another transaction could change.

-- name: uploads_of_removed
-- Lock every row that shares an upload with the given tasks. Otherwise two concurrent removals could each leave the
-- upload to the other.
select o.size from json_array_elements_text(cast(:serials as json)) j (value)
  join step_blobs b on b.serial = j.value::bigint join step_blobs o on o.upload = b.upload
order by o.serial, o.sha256 for no key update of o;
