-- name: each_record_head
-- row: RecordHeadRow
-- Read the latest version numbers for a JSON array of [store, key] pairs, omitting unknown records.
select h.store, h.key, h.version from json_array_elements(cast(:records as json)) j (value) join record_heads h
  on h.store = j.value ->> 0 and h.key = j.value ->> 1;

-- name: remove_records
-- Delete all versions of records, given a JSON array of keys.
delete from records where store = :store and key in (select value from json_array_elements_text(cast(:keys as json)) j (value));

-- name: remove_record_heads
-- Delete the heads of records, given a JSON array of keys.
delete from record_heads where store = :store and key in (select value from json_array_elements_text(cast(:keys as json)) j (value));
