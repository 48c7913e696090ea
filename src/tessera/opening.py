"""Open a store from its path or URL, and restore, migrate or diagnose one.

This is the only module that chooses a storage engine: SQLite, PostgreSQL or Cloudflare D1. `LocalTransport`
runs operations on such an engine in this process. A `verb` is the name of an operation, and `ask` is its
request as JSON.

A keeper has the maintenance operations that need direct access, such as backup. An inbox is a PostgreSQL
table through which an application enqueues tasks in its own transaction.
"""

from __future__ import annotations

import os
from collections.abc import Callable
from contextlib import ExitStack, closing
from functools import cache
from importlib import import_module
from importlib.util import find_spec
from typing import TYPE_CHECKING, Any, BinaryIO, Protocol

from msgspec import structs

from tessera import models
from tessera.access import sign_in
from tessera.access.api_keys import caller_for, digest
from tessera.access.grants import OWNER, Caller
from tessera.api.operations import OPERATIONS
from tessera.claims.configured_log import lazy_log, open_local_log
from tessera.core import key_files, trace_context
from tessera.core.errors import InvalidRequest, ScopeDenied, Unauthorized, Unavailable
from tessera.core.limits import SECOND_US
from tessera.core.locations import repository_store
from tessera.core.locations.git_layout import is_agents_process
from tessera.core.locations.store_paths import path_of
from tessera.core.locations.store_urls import (
    TASK_SCHEME,
    Where,
    file_of,
    is_d1,
    is_database,
    is_service,
    resolve_store_url,
)
from tessera.core.progress import ProgressCallback, ignore_progress
from tessera.core.runtime import Runtime, real_runtime
from tessera.core.system.identity import user_name
from tessera.core.system.install_hints import HOW_TO_GET_POSTGRES
from tessera.library import Tessera
from tessera.queue import long_polling, task_traces
from tessera.queue.state.lineages import has_old_chains
from tessera.storage.port import HasInbox, LoopCapable

if TYPE_CHECKING:
    import asyncio
    from concurrent.futures import Executor

    from tessera.api.maintenance import Keeper
    from tessera.claims.ordered_log import OrderedLog
    from tessera.core.models import Model
    from tessera.storage.app_connections import AppInbox, InboxForTests
    from tessera.storage.port import AsyncEngine, Engine, LoopWrites, Verb
    from tessera.storage.transfer_tables import Source, Target

POLL_SECONDS = 0.1  # polling interval of an operation that waits
D1_POLL_SECONDS = 1  # longer on D1, where every poll is a billed request
NO_INBOX = (
    "connection: this option needs a store that is opened with a postgresql:// URL. With any other store, "
    "use an outbox table, as docs/guides/transactions.md shows. In a test, use tessera.testing.capture_tasks"
)


def open(url: Where | None = None, *, key: str | None = None, runtime: Runtime | None = None) -> Tessera:
    """Open a store. A SQLite file is created if it does not exist.

    Args:
        url: A file path, `sqlite:///path`, `postgresql://...`, `d1://...`, or the `http://` or `https://` URL
            of a running service. Defaults to `TESSERA_STORE`, then to `./tessera.db`. If that file does not
            exist, a git repository that was set up with `tessera team` uses its own store.
        key: An API key that limits the store to the key's permissions. Without a key, a file or database
            is opened with all permissions, and requests to a service use the key in `TESSERA_KEY`.
        runtime: The source of time and randomness, for tests. See `tessera.testing.World`.

    Returns:
        The store, which is a `Client` for a service. A client does not connect until its first request. Close
        the store when done, or use it in a `with` statement.

    Raises:
        InvalidRequest: The URL is not of a supported form.
        Unavailable: The file is not a Tessera store, or was written by a newer version.

    Example:
        with tessera.open("tessera.db") as store:
            store.define_queue("mail")
    """
    url = resolve_store_url(url)
    if is_service(url):
        return _client(url, key, runtime or real_runtime())
    if url.startswith(TASK_SCHEME):
        from tessera.client.task_socket import TaskTransport

        return Tessera(TaskTransport(url.removeprefix(TASK_SCHEME)))
    return _local_store(url, key, runtime or real_runtime())


def _local_store(url: str, key: str | None, runtime: Runtime, *, is_guarded: bool = False) -> Tessera:
    transport = _transport(url, runtime, is_guarded=is_guarded)
    transport.auto_start = auto_start_for(url, runtime)
    store = Tessera(transport)
    return store if key is None else store.as_key(key)


def _client(url: str, key: str | None, runtime: Runtime) -> Tessera:
    from tessera.client.synchronous import Client, HttpTransport  # a local store does not need it

    client = Client(url, key, runtime=runtime)
    if hook := auto_start_for(url, runtime):
        assert isinstance(client.door, HttpTransport)
        client.door.after_request = hook.after_request
    return client


class StartHook(Protocol):
    """Starts the workers of a repository's team after a write that gives them something to do."""

    def applies(self, caller: Caller, request: object) -> bool:
        """Return True if the caller's write may give the team something to do."""

    def after_request(self, store: Tessera, verb: str, ask: bytes) -> None:
        """Follow up a successful request to a service."""

    def start(self, store: Tessera) -> None:
        """Start the workers if a task waits for them."""


def auto_start_for(url: str, runtime: Runtime) -> StartHook | None:
    """Return the hook that starts the team of a store's repository, or None if no repository uses it."""
    repository = repository_store.using(url)
    if repository is None:
        return None
    # The team is built on this module, so its hook is loaded as a plugin.
    hook: StartHook = import_module("tessera.team.started.autostart").AutoStart(repository, runtime)
    return hook


def open_for_command(url: Where, *, key: str | None = None, runtime: Runtime | None = None) -> Tessera:
    """Open a store for a command that may only read.

    Unlike `open`, this refuses to upgrade a PostgreSQL store that others may be using.
    """
    url = resolve_store_url(url)
    if not is_database(url):
        return open(url, key=key, runtime=runtime)
    return _local_store(url, key, runtime or real_runtime(), is_guarded=True)


def restore(
    file: str | os.PathLike[str],
    url: Where | None = None,
    *,
    force: bool = False,
    unsound: bool = False,
    tell: ProgressCallback = ignore_progress,
    runtime: Runtime | None = None,
) -> models.Restored:
    """Restore a store from a backup.

    All leases in the backup are ended, and the store's counters, such as fencing tokens, jump far ahead.
    Workers from before the restore therefore hold outdated tokens, and their writes are rejected.

    Args:
        file: The path of the backup.
        url: The SQLite file or D1 database to restore to. Defaults to the same store as `tessera.open`.
        force: Overwrite an existing SQLite store, unless it is in use. Not allowed for D1.
        unsound: Restore even if verifying the backup finds problems.
        tell: A progress callback, called as `tell(step, done, total)`.
        runtime: The source of time and randomness, for tests. See `tessera.testing.World`.

    Returns:
        A description of the restored store.

    Raises:
        NotFound: The backup does not exist.
        InvalidRequest: The store exists and `force` is not set.
        Unavailable: The store is in use, or verification found problems and `unsound` is not set.
    """
    url = resolve_store_url(url)
    runtime = runtime or real_runtime()
    if is_d1(url):
        from tessera.maintenance import d1

        if force:
            raise InvalidRequest(
                "`force` cannot overwrite a store on D1; restore into an empty database, without `force`"
            )
        return d1.restore(os.fsdecode(file), url, runtime, unsound=unsound, on_progress=tell)
    from tessera.maintenance import backup

    path = file_of(url)
    return backup.restore(path, os.fsdecode(file), runtime, force=force, unsound=unsound, on_progress=tell)


def new_epoch(url: Where | None = None, *, runtime: Runtime | None = None) -> models.Epoch:
    """Invalidate all of a store's leases and fencing tokens.

    Call this after restoring a store with another tool, such as `pg_restore`. It is not needed after
    `tessera.restore`. First stop every process that uses the store.

    This works by starting a new epoch: the store's counters, such as fencing tokens and event numbers, jump
    far ahead of any value issued before.

    Args:
        url: The store's file or database. Defaults to the same store as `tessera.open`.
        runtime: The source of time and randomness, for tests. See `tessera.testing.World`.

    Returns:
        A description of the new epoch.

    Raises:
        NotFound: The store's file does not exist.
        InvalidRequest: The URL is that of a service.
        Unavailable: Another process has the PostgreSQL database open.
    """
    url = resolve_store_url(url)
    runtime = runtime or real_runtime()
    existing(url)
    if is_service(url):
        raise InvalidRequest(
            "this operation needs direct access to the store; specify its file or database instead of a "
            "service URL"
        )
    if is_database(url):
        _require_psycopg()
        from tessera.storage.postgres.database import require_exclusive_use

        require_exclusive_use(url, runtime)
    transport = _transport(url, runtime)
    try:
        return transport.keeper().new_epoch()
    finally:
        transport.close()


def migrate_store(
    source: Where,
    target: Where,
    *,
    unsound: bool = False,
    tell: ProgressCallback = ignore_progress,
    runtime: Runtime | None = None,
) -> models.Moved:
    """Copy a whole store between SQLite, PostgreSQL and D1, with all of its data unchanged.

    Neither store may be in use. This function compares the copy with the source and verifies it before the
    copy can be opened. The source is left unchanged. If the migration is interrupted, call this again to
    resume it.

    Args:
        source: The path or URL of the existing store.
        target: The path or URL of the new store.
        unsound: Migrate even if verification finds problems.
        tell: A progress callback, called as `tell(step, done, total)`.
        runtime: The source of time and randomness, for tests. See `tessera.testing.World`.

    Returns:
        A summary of the migration.

    Raises:
        InvalidRequest: The target already contains data.
        Unavailable: A store is in use, or verification fails and `unsound` is not set.
    """
    from tessera.maintenance import migrate_store as transfer
    from tessera.storage.sqlite.backup_copy import translate_errors

    runtime = runtime or real_runtime()
    with translate_errors(), ExitStack() as stack:
        reader = _source(resolve_store_url(source), runtime)
        stack.callback(reader.close)
        writer = _target(resolve_store_url(target), runtime)
        stack.callback(writer.close)
        return transfer.move(reader, writer, runtime, unsound=unsound, on_progress=tell)


def doctor(url: Where | None = None, *, runtime: Runtime | None = None) -> models.Diagnosis:
    """Diagnose problems with a store without changing it. Works even if the store cannot be opened.

    Args:
        url: The store's file or database. Defaults to the same store as `tessera.open`.
        runtime: The source of time and randomness, for tests. See `tessera.testing.World`.

    Returns:
        The findings, described in plain language.
    """
    url = resolve_store_url(url)
    runtime = runtime or real_runtime()
    if is_database(url):
        _require_psycopg()
        from tessera.maintenance import doctor_postgres

        return doctor_postgres.doctor(url, runtime)
    if is_d1(url):
        from tessera.maintenance import d1

        return d1.doctor(url, runtime)
    from tessera.maintenance.doctor import doctor as diagnosed

    return diagnosed(file_of(url), runtime)


def existing(url: Where | None = None) -> None:
    """Raise `NotFound` if the store's file does not exist.

    Opening a missing file would create a new store, so call this before opening a store only to inspect it.
    PostgreSQL and D1 URLs are not checked.
    """
    url = resolve_store_url(url)
    if not (is_database(url) or is_d1(url) or url.startswith(TASK_SCHEME)):
        from tessera.storage import store_files  # imported lazily: it does not load on Windows

        store_files.existing(file_of(url))


def is_store_file(path: str) -> bool:
    """Return True if `path` is an existing SQLite store. The file is not changed."""
    from tessera.storage.sqlite import backup_copy

    return os.path.isfile(path) and backup_copy.is_store_file(path)


class LocalTransport:
    """The transport that runs operations directly on a store opened in this process.

    Operations run with all permissions, unless the transport was created with an API key.
    """

    def __init__(
        self,
        engine: Engine,
        runtime: Runtime,
        keeper: Callable[[], Keeper] | None = None,
        secret_sha256: str | None = None,
        log: OrderedLog | None = None,
        poll_seconds: float = POLL_SECONDS,
    ) -> None:
        self._log = open_local_log() if log is None else log
        self._poll_seconds = poll_seconds
        self._engine = engine
        self._runtime = runtime
        self._keeper = keeper
        self._secret_sha256 = secret_sha256
        self._key_file = ""
        self.test_inbox: InboxForTests | None = None  # set for a temporary store
        self.auto_start: StartHook | None = None  # set if a repository uses the store
        self._owner = structs.replace(OWNER, is_agent=is_agents_process())

    def call(self, verb: str, ask: bytes, body: bytes | BinaryIO = b"") -> Any:
        """Run an operation and return its response once the changes are durable.

        A request that asks to wait, such as a claim with `wait_seconds`, is repeated until it has a result or
        the time is up. Polling is necessary because there is no notification when another process changes the
        store.
        """
        if self.test_inbox is not None:
            self.test_inbox.before_request(ask)
        row = OPERATIONS[verb]
        # authenticate before validating, so that a bad key learns nothing
        caller = self.caller()
        run, request = decode_operation(verb, ask)
        if row.body == "bytes" or row.is_multi_transaction:
            from tessera.data.files.uploads import chunk_reader, hash_of
            from tessera.storage.operations import run_steps

            if row.body == "bytes":
                upload = row.start(caller, request, hash_of(body))
                return run_steps(upload, self._engine, caller, chunk_reader(body))
            operation = row.start(caller, request, self._log)
            return run_steps(operation, self._engine, caller, rest=self._runtime.sleep)
        engine = self._engine
        seconds = long_polling.seconds(request)
        until_us = self._runtime.elapsed_us() + int(seconds * SECOND_US) if seconds else 0
        while True:
            response = (
                engine.read(run, caller, request)
                if row.reads
                else engine.submit(run, caller, request).result()
            )
            if self.auto_start and not row.reads and self.auto_start.applies(caller, request):
                self.auto_start.start(Tessera(self))
            if not seconds or long_polling.ends_wait(response):
                return response
            left = (until_us - self._runtime.elapsed_us()) / SECOND_US
            if left <= 0:
                return response
            self._runtime.sleep(min(left, self._poll_seconds))
            caller = self.caller()

    def app_inbox(self) -> AppInbox:
        """Return the inbox for applications' transactions. Raise `InvalidRequest` if the store has none."""
        return self.test_inbox or app_inbox(self._engine.url if isinstance(self._engine, HasInbox) else None)

    @property
    def engine(self) -> Engine:
        """The storage engine, which checks no permissions."""
        return self._engine

    @property
    def key_sha256(self) -> str | None:
        """The hash of the API key with which this transport authenticates, or None."""
        return self._secret_sha256

    def as_key(self, secret: str) -> LocalTransport:
        """Return a transport to the same store that authenticates with the given API key."""
        other = LocalTransport(
            self._engine, self._runtime, self._keeper, digest(secret), self._log, self._poll_seconds
        )
        other.test_inbox = self.test_inbox
        other.auto_start = self.auto_start
        other._key_file = secret.path if isinstance(secret, key_files.FileKey) else ""
        return other

    @property
    def runtime(self) -> Runtime:
        """The store's source of time and randomness."""
        return self._runtime

    def name_owner(self, channel: str) -> None:
        """Set the author name that is recorded with the user's answers to tasks' questions.

        `channel` is the interface in use, such as "cli". For the OS user ana, the name is then "ana (cli)". A
        store that was opened with an API key ignores this name.
        """
        self._owner = structs.replace(self._owner, name=f"{user_name()} ({channel})")

    def sign_in_token(self, recipient: sign_in.Recipient) -> str:
        """Create the token of a sign-in link for the web UI.

        Raise `ScopeDenied` if the store was opened with an API key.
        """
        return str(self._engine.submit(sign_in.issue_link, self.caller(), recipient).result())

    def keeper(self) -> Keeper:
        """Return the store's maintenance operations, such as backup.

        Raise `ScopeDenied` if the store was opened with an API key.
        """
        if self._secret_sha256 is not None:
            raise ScopeDenied(
                "only the store's owner can do this; open the store directly, without an API key"
            )
        if self._keeper is None:
            raise InvalidRequest(
                "this store object does not support maintenance operations such as backup; open the store "
                "with `tessera.open`"
            )
        return self._keeper()

    def close(self) -> None:
        """Close the storage engine, and the log that `tessera lite` uses to order claims."""
        self._engine.close()
        self._log.close()

    def on_loop(self, loop: asyncio.AbstractEventLoop, threads: Executor) -> LoopWrites | None:
        """Return an interface for writing to the store from `loop`.

        Return None if the storage engine does not support event loops.
        """
        return self._engine.on_loop(loop, threads) if isinstance(self._engine, LoopCapable) else None

    @property
    def has_key(self) -> bool:
        """True if this transport authenticates with an API key, and so has only that key's permissions."""
        return self._secret_sha256 is not None

    def caller(self) -> Caller:
        """Return the identity and permissions with which this transport runs operations.

        Raise `Unauthorized` if the transport's API key is invalid.
        """
        secret = self._secret_sha256
        if secret is None:
            return self._owner
        try:
            caller: Caller = self._engine.read(caller_for, secret)
        except Unauthorized:
            rotated = key_files.read_again(self._key_file)
            if not rotated:
                raise
            self._secret_sha256 = digest(rotated)
            caller = self._engine.read(caller_for, self._secret_sha256)
        return structs.replace(caller, is_agent=True) if self._owner.is_agent else caller


def app_inbox(url: str | None) -> AppInbox:
    """Return the inbox of the store at `url`, without opening it. Raise `InvalidRequest` if it has none."""
    if url is None or not is_database(url):
        raise InvalidRequest(NO_INBOX)
    _require_psycopg()
    from tessera.storage.postgres.application_inbox import PostgresInbox

    return PostgresInbox(url)


def decode_operation(verb: str, ask: bytes) -> tuple[Verb, Model]:
    """Return the function and the validated request for the operation named `verb`.

    Raise `InvalidRequest` if `ask`, the request's JSON, is not valid.
    """
    request = models.decode(ask, OPERATIONS[verb].request)
    return _guarded(verb), task_traces.of_tasks(request, trace_context.current())


@cache
def _guarded(operation: str) -> Verb:
    """Return an operation's function, wrapped in the check of the caller's API key."""
    return OPERATIONS[operation].run()


def _transport(url: str, runtime: Runtime, *, is_guarded: bool = False) -> LocalTransport:
    try:
        if is_database(url):
            transport = _postgres_transport(url, runtime, is_guarded)
        else:
            transport = _d1_transport(url, runtime) if is_d1(url) else _sqlite_transport(url, runtime)
        with ExitStack() as on_error:
            on_error.callback(transport.close)
            if transport.engine.read(has_old_chains):
                from tessera.maintenance import old_changes  # deferred: few stores need it, and only once

                old_changes.convert(transport.engine)
            on_error.pop_all()
        return transport
    except Unavailable as error:
        # An unreachable or busy store raises a subclass. A plain, definite error will not go away by waiting.
        error.permanent |= error.definite and type(error) is Unavailable
        raise


def _sqlite_transport(url: str, runtime: Runtime) -> LocalTransport:
    from tessera.storage.sqlite.thread_engine import DirectEngine

    path = path_of(url)
    engine = DirectEngine(path, runtime)
    log = lazy_log(runtime)

    def keeper() -> Keeper:
        # imported lazily: task operations do not need it
        from tessera.maintenance.backup import Keeper as FileKeeper

        return FileKeeper(path, engine, runtime, log)

    return LocalTransport(engine, runtime, keeper, log=log)


def _postgres_transport(url: str, runtime: Runtime, is_guarded: bool) -> LocalTransport:
    _require_psycopg()
    from tessera.maintenance.backup import DatabaseKeeper
    from tessera.storage.postgres.engine import GuardedEngine, PostgresEngine

    engine_class = GuardedEngine if is_guarded else PostgresEngine
    engine = engine_class(url, runtime)
    log = lazy_log(runtime)
    return LocalTransport(engine, runtime, lambda: DatabaseKeeper(engine, log), log=log)


def _d1_transport(url: str, runtime: Runtime) -> LocalTransport:
    from tessera.maintenance.d1 import D1Keeper
    from tessera.storage.d1.engine import D1Engine  # imported lazily, because it loads httpx

    engine = D1Engine(url, runtime)
    log = lazy_log(runtime)
    return LocalTransport(
        engine, runtime, lambda: D1Keeper(url, engine, runtime, log), log=log, poll_seconds=D1_POLL_SECONDS
    )


def loop_engine_factory(
    url: str, runtime: Runtime, *, owns_loop: bool
) -> Callable[[asyncio.AbstractEventLoop], AsyncEngine]:
    """Return a function that opens the engine of a service on its event loop."""
    if is_database(url):
        _require_psycopg()
        from tessera.storage.postgres.engine import PostgresLoopEngine

        return lambda loop: PostgresLoopEngine(url, runtime, loop)
    if is_d1(url):
        from tessera.storage.d1.engine import D1LoopEngine

        return lambda loop: D1LoopEngine(url, runtime, loop)
    from tessera.storage.sqlite.guest_engine import GuestEngine
    from tessera.storage.sqlite.loop_engine import LoopEngine

    path = file_of(url)
    engine_class = LoopEngine if owns_loop else GuestEngine
    return lambda loop: engine_class(path, runtime, loop)


def _source(url: str, runtime: Runtime) -> Source:
    if is_database(url):
        return _postgres_source(url, runtime)
    if is_d1(url):
        from tessera.storage.d1.transfer import D1Source

        return D1Source(url, runtime)
    from tessera.storage.sqlite.transfer import SqliteSource

    existing(url)
    return SqliteSource(file_of(url), runtime)


def _postgres_source(url: str, runtime: Runtime) -> Source:
    """Open a store for a move. Its inbox is delivered first, because other engines do not watch one."""
    _require_psycopg()
    from tessera.queue.inbox.delivery import deliver
    from tessera.storage.postgres.engine import PostgresEngine
    from tessera.storage.postgres.transfer import PostgresSource

    source = PostgresSource(url, runtime)
    last_inbox_entry = source.inbox_end
    if last_inbox_entry is None:
        return source
    source.close()
    with closing(PostgresEngine(url, runtime)) as engine:
        engine.submit(deliver, last_inbox_entry).result()
    return PostgresSource(url, runtime)


def _target(url: str, runtime: Runtime) -> Target:
    if is_database(url):
        _require_psycopg()
        from tessera.storage.postgres.transfer import PostgresTarget

        return PostgresTarget(url, runtime)
    if is_d1(url):
        from tessera.storage.d1.transfer import D1Target

        return D1Target(url, runtime)
    from tessera.storage.sqlite.transfer import SqliteTarget

    return SqliteTarget(file_of(url), runtime)


def _require_psycopg() -> None:
    find_spec("tessera.storage.postgres")  # raises on Windows, where installing psycopg would not help
    if not (find_spec("psycopg") and find_spec("psycopg_pool")):
        raise InvalidRequest(f"a PostgreSQL store requires psycopg and psycopg-pool: {HOW_TO_GET_POSTGRES}")
