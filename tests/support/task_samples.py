"""Sample values for the fields of `TaskSpec`."""

from tessera.queue.rows import TaskFacts

# A value for each field, with any others that it needs.
SAMPLES = {
    "queue": {"queue": "second"},
    "kind": {"kind": "other"},
    "brief": {"brief": {"n": 1}},
    "effect_class": {"effect_class": "write-repo"},
    "priority": {"priority": 7},
    "task_id": {"task_id": "chosen"},
    "depends_on": {"depends_on": ["earlier"]},
    "needs": {"needs": ["earlier"]},
    "after": {"after": ["earlier"]},
    "layout": {"layout": "[{}]"},
    "delay_seconds": {"delay_seconds": 60},
    "cancel_after_seconds": {"cancel_after_seconds": 3_600},
    "traceparent": {"traceparent": "00-0af7651916cd43dd8448eb211c80319c-b7ad6b7169203331-01"},
    "title": {"title": "A title"},
    "unique_key": {"unique_key": "once"},
    "unique_until": {"unique_key": "once", "unique_until": "claimed"},
    "unique_seconds": {"unique_key": "once", "unique_seconds": 9},
    "uses": {"uses": ["account:acme"]},
    "alone": {"alone": ["path:src"]},
    "budget_usd": {"budget_usd": 2.5},
    "budget_tokens": {"budget_tokens": 1_000},
    "labels": {"labels": {"tenant": "acme"}},
    "sender": {"sender": "lead"},
    "recipient": {"recipient": "codex"},
}


def sample_facts():
    """Return a value for each field of `TaskFacts` that has a sample, and None for any other."""
    return {name: SAMPLES.get(name, {}).get(name) for name in TaskFacts.__struct_fields__}
