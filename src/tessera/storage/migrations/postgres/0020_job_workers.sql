-- The worker that registered a model job. An expired or released lease leaves no result to read the name from.
alter table jobs add column worker text;

-- Existing jobs take it from the event log, unless retention has removed the event. Type 16 is `job_registered`.
update jobs set worker = e.worker
from events e where e.type = 16 and jobs.job_id = substring(e.data from '"job_id":"([^"]*)"');
