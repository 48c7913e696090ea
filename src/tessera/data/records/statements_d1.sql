-- name: insert_record
-- rows: as arrays
-- Insert several record versions.
insert into records (store, key, version, value, created_at)
select :store, :key, :version, :value, :created_at from given_rows j order by j.key;

-- name: save_erased_version
-- rows: as arrays
-- Record erased versions, unless later ones are recorded.
insert into erased_versions (name_hash, version) select :name_hash, :version from given_rows j where true
on conflict (name_hash) do update set version = max(excluded.version, erased_versions.version);
