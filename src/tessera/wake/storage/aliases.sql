-- Further names for endpoints. An alias stands for one endpoint, or for whichever agent serves a repository.
-- Versions without aliases ignore this table, so it is not part of the schema's version.
create table if not exists aliases (
  name text primary key,
  endpoint_id text references endpoints,
  repo text,
  check ((endpoint_id is null) != (repo is null))
) strict, without rowid;
