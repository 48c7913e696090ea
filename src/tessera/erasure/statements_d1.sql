-- name: store_file
-- row: OptionalText
-- The path of the SQLite file, which other engines do not have.
select cast(null as text) as value;
