-- The last version of each erased record or object, by a hash of its name (see data/records/versions.py).
create table erased_versions (
  name_hash text not null primary key,
  version integer not null
) strict, without rowid;

-- Erasing a blob looks for the steps that have the same content.
create index step_blobs_by_hash on step_blobs (sha256);
