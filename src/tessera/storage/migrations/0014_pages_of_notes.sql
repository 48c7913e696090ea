-- Lets a queue's notes and questions be paged without scanning those of other queues.
create index notes_in_queue on notes (queue, note);
create index questions_in_queue on questions (queue, question);
