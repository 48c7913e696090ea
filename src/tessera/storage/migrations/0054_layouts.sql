-- What the canonical JSON of a Python task's arguments loses, such as the order of keys.
alter table briefs add column layout text collate "default";
