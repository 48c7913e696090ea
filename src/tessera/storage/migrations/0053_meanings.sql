-- Versions before 0.5 gave questions and notes a meaning by their wording. storage/old_markers.py stores those
-- meanings first, so the remaining questions are ordinary.
update questions set purpose = 'general' where purpose is null;
