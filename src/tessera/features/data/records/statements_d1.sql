-- name: insert_record
-- rows: as arrays
-- Insert several record versions.
insert into records (store, key, version, value, created_at)
select :store, :key, :version, :value, :created_at from given_rows j order by j.key;
