-- When a worker last announced itself with an API key that was about to expire. An idle worker leaves no other trace.
create table key_uses (
  key_id text collate "C" primary key,
  used_at bigint not null
);
