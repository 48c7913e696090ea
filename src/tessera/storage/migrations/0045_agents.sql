-- What each joined agent last reported about itself, for each of its queues (see monitoring/triage/workers.py).
create table joined_agents (
  queue integer not null,
  name text not null,
  machine text not null,
  pid integer not null,
  program text not null,
  state text not null,
  directory text not null,
  takes_tasks integer not null,
  problem text,
  seen_at integer not null,
  primary key (queue, name, machine)
) strict, without rowid;
create index joined_agents_seen on joined_agents (seen_at);
