-- A lease may replace an earlier one of the same holder. `renewed_from` is the earlier fencing token, which
-- identifies a retry after a lost response.
alter table leases add column renewed_from integer;
