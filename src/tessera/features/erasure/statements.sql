-- name: store_file
-- row: OptionalText
-- The path of the SQLite file, which other engines do not have.
select file as value from pragma_database_list where name = 'main';
