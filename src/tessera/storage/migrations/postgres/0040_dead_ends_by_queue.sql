-- The tombstones of each queue, for API keys that are limited to some queues. The value is not parsed as JSON, which
-- would fail for an error that contains U+0000.
create index dead_ends_by_queue on records ((substring(value from '"queue":"([^"]*)"')), key)
where store = 'negative.knowledge';
