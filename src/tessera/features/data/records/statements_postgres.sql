-- name: each_record_head
-- row: RecordHeadRow
-- Read the latest version numbers for a JSON array of [store, key] pairs, omitting unknown records.
select h.store, h.key, h.version from json_array_elements(cast(:records as json)) j (value) join record_heads h
  on h.store = j.value ->> 0 and h.key = j.value ->> 1;
