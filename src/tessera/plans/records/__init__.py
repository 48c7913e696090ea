"""Task files in which each JSON object or spreadsheet row is one task."""
