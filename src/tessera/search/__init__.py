"""One search over what a team knows: records, files, reflexes, dead ends, results, notes and feed items."""
