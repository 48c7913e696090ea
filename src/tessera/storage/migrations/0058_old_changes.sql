-- Versions up to 0.9 recognized a queue of coding agents by its merge queue.
insert into queue_settings (queue, settings)
select q.queue, '{}' from queues q cross join queues l on l.name = q.name || '.landing' where true
on conflict (queue) do nothing;
update queue_settings
set settings = '{"coding_agents":true' || case when settings = '{}' then '}' else ',' || substr(settings, 2) end
where queue in (select q.queue from queues q cross join queues l on l.name = q.name || '.landing');

-- Their changes are converted when the store is opened (see maintenance/old_changes).
insert into meta (name, value) select 'converting_after', 0
where exists (select 1 from queues q cross join queues l on l.name = q.name || '.landing');
