-- A step counts the running permits of its resource without reading all that were returned in the last minute.
create index permits_by_end on permits (resource, ended_at);
