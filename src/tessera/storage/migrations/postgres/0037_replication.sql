-- PostgreSQL rejects updates to a published table that has no primary key.
alter table generation add primary key (generation);
