-- The task that holds each unique key.
create table unique_keys (
  queue bigint not null,
  unique_key text collate "C" not null,
  serial bigint not null,
  after_end bigint,
  primary key (queue, unique_key)
) with (fillfactor = 70);
create index unique_keys_of_task on unique_keys (serial);
