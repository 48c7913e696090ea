-- The doubts that have not been dismissed (see queue/steps/doubts.py).
create index steps_open_doubts on steps (serial, number) where kind = 'internal' and substr(key, 1, 6) = 'doubt:' and input is null;
