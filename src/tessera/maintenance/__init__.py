"""Store maintenance: verify, backup, restore, doctor, migration, export and import."""
