-- The tombstones of each queue, for API keys that are limited to some queues. With `=` instead of `glob`, SQLite would
-- prepare every query on `records` again whenever its `store` parameter is bound.
create index dead_ends_by_queue on records ((case when json_valid(value) then value ->> 'queue' end), key)
where store glob 'negative.knowledge';
