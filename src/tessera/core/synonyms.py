"""Other words for Tessera's commands, options, states and Python names.

The table is consulted only for a word that does not work as typed, so it never changes a valid command.
A word takes the first of its meanings that exists where it was used: `create` is `define` among the
subcommands of `queues`, and `issue` among those of `keys`. A phrase such as `tasks add` is matched from the
start of the command line, and takes precedence. Singular and plural are the same word.

A synonym that ends in `?` is only suggested, because it is ambiguous or its meaning is destructive.
It may be a real command that people mistake for another, such as `submit`.
"""

from __future__ import annotations

from functools import cache
from typing import Final, NamedTuple

SYNONYMS: Final = {
    # States
    "ready": "queued, pending",
    "leased": "running, claimed",
    "done": "succeeded, completed",
    "dead": "failed",
    "cancelled": "canceled",
    # Verbs that several groups share
    "list": "ls, status?, show?",
    "ls": "list, inbox, check, receive, recv",
    "show": "get, view, info, inspect, describe, status",
    "get": "show, read, view, cat, fetch, download",
    "read": "show, get, view, cat, open",
    "backlog": "show, status, info, stats",
    "find": "search, grep",
    "search": "find, grep, query",
    "history": "log, versions, list, ls",
    "define": "create, add, new, set, update?, edit?",
    "issue": "create, add, new",
    "add": "create, new, register",
    "put": "set, write, add, create, save, update, upload, share",
    "edit": "update, move?, priority?",
    "publish": "append, post, add, send, put",
    "poll": "read, get, tail?, follow?",
    "send": "post, write?, notify?",
    "resume": "unpause, enable?",
    "install": "setup, add?",
    "stdio": "serve?, start?, run?",
    # Tasks
    "enqueue": "add, tasks add, tasks create, tasks new, tasks enqueue, push?, create?, new?, submit?, "
    "tasks submit?, queues define?, todo?",
    "tasks list": "list, ls, status?, jobs list?",
    "tasks list --state running": "leases?, leases list?",
    "tasks show": "show, inspect, describe, get?, status?, leases show?",
    "tasks wait": "wait, await",
    "tasks results": "receipts?, receipts show?, receipts get?, output?",
    "results": "output?, export?, receipts?, receipts list?, tasks list?, tasks results?",
    "retry": "tasks retry, restart?, revert?, undo?",
    "tasks undo": "undo?",
    "failures": "failed, dead, dlq, errors",
    "logs": "history, tail?, watch?",
    "events": "logs?",
    "tell": "steer",
    "answer": "approve?, reply?, respond?",
    "unpause": "resume?",
    "queues define": "create?, new?",
    "schedules": "cron",
    "schedules define": "enqueue?",
    # Stopping and deleting
    "cancel": "stop?, kill?, abort?, delete?, remove?, rm?",
    "tasks cancel": "cancel?",
    "pause": "stop?, disable?, suspend?",
    "down": "stop?, kill?, shutdown?, agents stop?, swarm stop?",
    "erase": "delete?, remove?, rm?, del?, clear?",
    "remove": "delete?, rm?, drop?, erase?, clear?, purge?",
    "revoke": "delete?, remove?, rm?",
    "retire": "delete?, remove?, rm?",
    "archive": "delete?, remove?, rm?, ack?",
    "tasks erase": "delete?, remove?, rm?",
    "queues remove": "delete?, remove?, rm?, drop?, clear?, purge?",
    # Workers and leases
    "work": "worker, worker start, worker run, run?, start?, consume?, process?, pipelines run?, "
    "pipelines start?, workflows run?",
    "workers": "worker list, worker status, agents?, agents list?",
    "claim": "tasks claim, lease?, take?, next?, pop?, pull?, dequeue?, acquire?",
    "heartbeat": "renew?, extend?",
    "submit": "complete?, finish?, done?, ack?, tasks submit?",
    "submit --failed": "fail?, nack?",
    "verify": "receipts verify?, receipts check?, verify-receipt?",
    # Agents
    "message": "mail, msg",
    "message log": "message thread?, message history?, conversation?, chat?",
    "message ls": "inbox, message read?",
    "message agents add": "register?, agents add?, agents register?, message register?",
    "message send --wake": "request send?",
    "message reply": "request reply?",
    "team": "setup?, install?, connect?, join?, config?, configure?, start?, swarm?, spawn?, lead?",
    "up": "start?, swarm?, spawn?, agents?, agents start?, agents run?, swarm run?",
    # Data, monitoring and access
    "records": "kv",
    "records put": "put?, set?",
    "records get": "get?",
    "records stores": "records list?",
    "documents": "nouns",
    "documents search": "records search, records find",
    "objects": "files?",
    "status": "info, ps",
    "serve": "server, server start, ui?, web?, webui?, gui?, browser?, dashboard?",
    "top": "watch?, monitor?, dashboard?",
    "stats": "statistics, metrics?",
    "costs": "usage, spend",
    "sign-in": "login?",
    "key-approvals": "approvals",
    "migrate-store": "migrate?",
    "upgrade-store": "upgrade?, migrate?",
    # Options. An option also stands for the argument of the same name: `--queue` for QUEUE.
    "--store": "--url, --db, --database, --server",  # only for a value that `store_synonyms.py` confirms
    "--queue": "-q",
    "--task": "--id, --task-id",
    "--token": "--fencing-token, --lease?",
    "--input": "--brief, --payload, --data",
    "--brief": "--input, --payload, --data",
    "--value": "--data",
    "--output": "--out, submit --result, --file?",
    "--file": "-f, --from?, --from-file, --csv?",
    "--kind": "--type",
    "--state": "--status",
    "--label": "--tag",
    "--limit": "-n",
    "--message": "--comment, --reason, --body, message send --text, wake send --text, wake send --prompt, "
    "retry --reason?, tasks requeue --reason?",
    "--reason": "--message, --comment, -m",
    "--comment": "--message, --reason, -m",
    "--text": "tell --message, tell --comment, tell -m, notes add --message, notes add -m",
    "--words": "--text, --prompt, --message, -m, enqueue --task, enqueue --description",
    "--answer": "--text",
    "--error": "submit --reason, submit --message",
    "--command": "--exec?, --cmd?, --run?, --handler?",
    "--worker": "claim --agent, claim --as, claim --name, work --name",
    "--as": "message send --from, message reply --from, message send --sender, "
    "message ls --agent, message ls --to, "
    "message ls --for, message read --agent",
    "--from": "--sender",
    "--parallel": "--concurrency, -j, work --workers, --jobs?",
    "--drain": "--exit-when-empty, --until-empty, --exit-on-empty?, --until-done?, --burst?",
    "--wait": "--block?, --sync?, claim --timeout?",
    "--unique-key": "enqueue --idempotency-key?, --dedupe?, --unique?",
    "--lease-seconds": "--lease?, --ttl?, --lease-ttl?, --visibility-timeout?",
    "--count": "init --agents?",
    "--depends-on": "--needs",
    "--cancel-after": "enqueue --ttl?",
    "--delay": "--in",
    "--every": "--interval",
    "--max-attempts": "--attempts, --retries?, --max-retries?",
    "--expected-version": "--if-version, --version?",
    "--follow": "--watch?, --tail?, -f?",
    "--yes": "-y, --force?",
    "--version": "-V",
    # Python
    "open": "Queue?, Store?, Database?, TaskQueue?, connect?, init?, enqueue?, add?, claim?",
    "App": "Pipeline?, Workflow?, pipeline?, workflow?, task?, step?",
    "messages": "Mail?, Mailbox?, mail?",
    "TesseraError": "Error?",
    "put_record": "put?, set?",
    "get_record": "get?, record?",
    "requeue_tasks": "retry_tasks?, retry_all?",
    "search_nouns": "search_records?, search_documents?",
}


class Meaning(NamedTuple):
    """Tessera's name for a word. Unless `is_certain`, it may be suggested but not acted on."""

    name: str
    is_certain: bool


def meanings(phrase: str) -> list[Meaning]:
    """Return what a word or phrase can mean, in the order of the table."""
    last_word = phrase.rpartition(" ")[2]  # a verb's plural asks for a list: `tasks claims` must not claim
    return [
        Meaning(name, is_certain=synonym.rpartition(" ")[2] == last_word and not synonym.endswith("?"))
        for name, synonym in _index().get(singular(phrase), [])
    ]


def singular(phrase: str) -> str:
    """Return a phrase without plural endings, for comparison with another."""
    return " ".join(word.removesuffix("s") if len(word) > 3 else word for word in phrase.split(" "))


@cache
def _index() -> dict[str, list[tuple[str, str]]]:
    index: dict[str, list[tuple[str, str]]] = {}
    for name, synonyms in SYNONYMS.items():
        for synonym in synonyms.split(", "):
            index.setdefault(singular(synonym.removesuffix("?")), []).append((name, synonym))
    return index
