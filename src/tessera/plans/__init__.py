"""Turn files, such as checklists, issue exports and spreadsheets, into tasks. Start with `importer`.

A *plan* is a to-do list in such a file. `importer` parses it, `doubts` asks the user if it may have been
misread, `tasks` builds the enqueue requests, and `storing` sends them.
"""
