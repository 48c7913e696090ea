"""Configure Django for one test. Its settings are global, so only the databases are replaced."""

from contextlib import contextmanager

import django
from asgiref.sync import SyncToAsync
from django.conf import empty, settings
from django.db import connection, connections
from psycopg.conninfo import conninfo_to_dict


def postgres_settings(dsn, **options):
    options |= conninfo_to_dict(dsn)
    return {"ENGINE": "django.db.backends.postgresql", "NAME": options.pop("dbname"), "OPTIONS": options}


def sqlite_settings(path):
    return {"ENGINE": "django.db.backends.sqlite3", "NAME": str(path)}


def query(sql):
    with connection.cursor() as cursor:
        cursor.execute(sql)
        return cursor.fetchone()[0] if cursor.description else None


def in_orm_thread(function):
    return SyncToAsync.single_thread_executor.submit(function).result()


def forget():
    raw = connection.connection
    connection.close()
    if raw and connection.vendor == "sqlite":  # Django leaves an in-memory database open
        raw.close()
    del connections["default"]


@contextmanager
def project(database):
    settings.configure(LOGGING_CONFIG=None, TIME_ZONE="UTC")
    connections.settings = connections.configure_settings({"default": database})
    django.setup()
    try:
        yield
    finally:
        in_orm_thread(forget)
        connection.close()
        getattr(connection, "close_pool", str)()
        forget()
        settings._wrapped = empty
