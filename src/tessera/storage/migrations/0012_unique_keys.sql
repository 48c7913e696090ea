-- The task that holds each unique key. `after_end` is how many microseconds it keeps the key after it ends, or null
-- if it holds the key only until it is claimed.
create table unique_keys (
  queue integer not null references queues,
  unique_key text not null,
  serial integer not null,
  after_end integer,
  primary key (queue, unique_key)
) strict, without rowid with (fillfactor = 70);
create index unique_keys_of_task on unique_keys (serial);
