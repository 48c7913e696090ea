"""Turn files, such as checklists, issue exports and spreadsheets, into tasks. Start with `importer`.

A plan passes through `importer`, `doubts` (which may ask the user), `tasks` and `storing`.
"""
