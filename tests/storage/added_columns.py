"""Add columns to a store's tables, as a later migration might."""

TABLES = {
    "sqlite": "select name from pragma_table_list where type = 'table' and name not like 'sqlite%'",
    "postgres": "select tablename from pg_tables where schemaname = current_schema()",
}


def add_columns(connection, engine, but=()):
    """Give each table a different number of new columns than the next, so that no union can match up."""
    for number, (table,) in enumerate(sorted(connection.execute(TABLES[engine]))):
        for extra in range(0 if table in but else 1 + number % 3):
            connection.execute(f"alter table {table} add column added_{extra} text")
