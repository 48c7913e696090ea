-- Resources whose limits and pauses apply across all queues. A name that ends in `*` applies to each resource with
-- that prefix. The usage of such a resource is the sum of its rows in `limit_states`.
create table shared_limits (
  resource text not null primary key,
  at_once integer,
  per_minute integer
) strict, without rowid;
create index limit_states_of_resource on limit_states (resource) where resource > '';

-- The queues that wait for their turn on a shared resource.
create table shared_turns (
  resource text not null primary key,
  waiting text collate "default" not null -- a JSON array of `Turn` (see limits/shared_usage.py)
) strict, without rowid with (fillfactor = 50);
