-- Row locks that are taken before the statement of the same name reads a row that another transaction could
-- change. Each lock is a separate statement, so the read that follows sees whatever was committed during the
-- wait.

-- name: feed_named
-- Lock a feed before appending an item.
select f.head from feeds f where f.name = :name for no key update;

-- name: record_head
-- Lock a record's head before adding a version.
select h.version from record_heads h where h.store = :store and h.key = :key for no key update;

-- name: each_record_head
-- Lock the heads of several records, in key order to avoid deadlocks.
select h.version from json_array_elements(cast(:records as json)) j (value)
  join record_heads h on h.store = j.value ->> 0 and h.key = j.value ->> 1
order by h.store, h.key for no key update of h;
