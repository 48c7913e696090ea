"""Find the current module of a class that a durable task's history names by an earlier path."""

from __future__ import annotations

from typing import Final

# The old parent, the new parent, and the modules or packages that moved from one to the other.
_MOVES: Final = (
    ("", ".features", "access alerts handover lineage lite queue retention schedules statistics steps"),
    ("", ".features", "transcripts triage upkeep user_tasks workflows"),
    ("", ".features.data", "files recall records"),
    ("", ".features.queue", "limits waits"),
    ("", ".features.user_tasks", "reviews"),
    ("", ".swarm", "demo plans"),
    (".bridge", ".team", "mailbox"),
    (".bridge", ".team.sessions", "conversation joined_session joining names"),
    (".cli.mcp", ".team", "conversations launch set_up_record"),
    (".core", ".core.credentials", "key_files redaction secret_variables"),
    (".core", ".core.documents", "agent_files csv_rows decoding_errors exact_json json_documents"),
    (".core", ".core.documents", "json_editing lenient model_documents plain_json toml_documents"),
    (".core", ".core.locations", "open_stores service_address store_urls worktree_owner"),
    (".core", ".core.network", "proxies retry_after trace_context"),
    (".core", ".core.operations", "batch_outcomes compare_and_set key_prefixes paging progress"),
    (".core", ".core.system", "atomic_write child_process disk_sync file_lock install_hints socket_paths"),
    (".core", ".core.system", "supervised_process temporary_directories user_name windows"),
    (".core", ".core.text", "label_text money safe_text terminal_text text_decoding text_sizes text_slices"),
    (".core", ".core.times", "cron_syntax durations time_parsing timestamps"),
    (".core", ".swarm", "untrusted_files"),
    (".messages", ".core.locations", "default_catalog"),
    (".durable", ".durable.costs", "admission model_calls pauses prices usage"),
    (".durable", ".durable.declaring", "declaration options parameters signatures step_options"),
    (".durable", ".durable.deploying", "background connection dry_run notices store_setup targets"),
    (".durable", ".durable.history", "journal"),
    (".durable", ".durable.running", "await_guard bytecode dispatch ending execution groups handler hidden"),
    (".durable", ".durable.running", "interception run stalls steps threads unwinding"),
    (".durable", ".durable.stored", "validation_errors"),
    (".durable", ".durable.validation", "hints shape_builder shapes values"),
    (".features.lineage", ".features.queue", "lineages"),
    (".features.queue", ".features.queue.claiming", "candidates claim queue_shares retry_after"),
    (".features.queue", ".features.queue.claiming", "similar_claims submit_and_claim suspects"),
    (".features.queue", ".features.queue.creating", "enqueue requirements split task_traces unique_tasks"),
    (".features.queue", ".features.queue.finishing", "cancel dependencies endings failures submit"),
    (".features.queue", ".features.queue.jobs", "cancelled_jobs model_jobs token_counts"),
    (".features.queue", ".features.queue.leasing", "handover heartbeat lapses leases overdue read_lease"),
    (".features.queue", ".features.queue.leasing", "reclaim release"),
    (".features.queue", ".features.queue.parking", "input_schema park resume review_authors schema_text"),
    (".features.queue", ".features.queue.parking", "stored_questions"),
    (".features.queue", ".features.queue.reading", "child_results dashboard_queries queries waitable"),
    (".features.queue", ".features.queue.state", "brief_details briefs event_log event_search label_index"),
    (".features.queue", ".features.queue.state", "lease_deadlines lineages removed_tasks retry_delay"),
    (".features.queue", ".features.queue.state", "stored_results tasks titles transitions"),
    (".features.triage", ".core.failures", "causes error_lines error_signature"),
    (".features.user_tasks", ".library.user_tasks", "rounds steering"),
    (".mcp", ".team.leases", "agent_session declines heartbeats held_lease lease_policy lease_tokens news"),
    (".mcp", ".team.leases", "own_questions"),
    (".mcp", ".team.sessions", "holder"),
    (".mcp", ".team.tools", "joined_tools peer_tools"),
    (".service", ".service.callers", "edge_secret key_cache token_buckets"),
    (".service", ".service.claims", "admission admission_limit chained_claims claim_withdrawal fair_queue"),
    (".service", ".service.claims", "notifier waiting waiting_claims"),
    (".service", ".service.endpoints", "blob_routes event_followers event_stream prometheus"),
    (".service", ".service.endpoints", "public_documents"),
    (".service", ".service.http", "body_limits builtin_routes cors duplicate_fields exchange request"),
    (".service", ".service.http", "request_parsing responses routes"),
    (".service", ".service.mcp_endpoint", "mcp mcp_calls"),
    (".service", ".service.telemetry", "metrics otel_spans request_log request_tracker tracing"),
    (".service.pages", ".service.pages.access", "local_peers sessions sign_in"),
    (".service.pages", ".service.pages.drawing", "chart_data charts palette time_axis timeline"),
    (".service.pages", ".service.pages.drawing", "workflow_graph"),
    (".service.pages", ".service.pages.managing", "admin limits retention schedules"),
    (".service.pages", ".service.pages.monitoring", "activity alerts attention board chart_page costs"),
    (".service.pages", ".service.pages.monitoring", "overview queue_page queues slow_workers sorting"),
    (".service.pages", ".service.pages.monitoring", "workers"),
    (".service.pages", ".service.pages.questions", "form_answers parked_work question_list reviews"),
    (".service.pages", ".service.pages.questions", "schema_form"),
    (".service.pages", ".service.pages.task_pages", "changes steps swarm task_page tasks transcripts"),
    (".service.pages", ".service.pages.task_pages", "workflow"),
    (".swarm.runners", ".swarm.runners.acp_client", "acp_process acp_sdk acp_updates conversation"),
    (".swarm.runners", ".swarm.runners.agent_tools", "tools tools_relay tools_requests tools_scope"),
    (".swarm.runners", ".swarm.runners.committing", "authorship commit_check commit_hooks commit_message"),
    (".swarm.runners", ".swarm.runners.committing", "finishing ignored_files results squashing"),
    (".swarm.runners", ".swarm.processes", "npm_packages"),
    (".swarm.runners", ".swarm.runners.costs", "spending task_costs turn_usage"),
    (".swarm.runners", ".swarm.runners.launching", "choices missing_access named_programs"),
    (".swarm.runners", ".swarm.runners.launching", "opencode_usage program_access program_logins"),
    (".swarm.runners", ".swarm.runners.launching", "program_state programs"),
    (".swarm.runners", ".swarm.runners.permissions", "approvals asking_permission standing_permissions"),
    (".swarm.runners", ".swarm.runners.prompts", "feedback lessons mailbox task_context task_prompt"),
    (".swarm.runners", ".swarm.runners.starting", "attempts dependency_gate earlier_work fallback"),
    (".swarm.runners", ".swarm.runners.turns", "background ending outages reports usage_limits watchdog"),
    (".swarm.runners.turns", ".core.failures", "usage_limits"),
    (".wake", ".wake.endpoints", "typing_attempt"),
    (".wake", ".wake.gita", "gita_registry"),
    (".wake", ".wake.reporting", "ack_files bridge_problems hooks install_hooks mcp_server"),
    (".wake", ".wake.server", "daemon dispatch service"),
    (".wake", ".wake.storage", "admission capture_log deliveries endpoint_registry queries rows store"),
    (".wake", ".wake.storage", "transitions"),
    (".wake", ".wake.system", "foreground process_table processes socket"),
    (".wake", ".wake.terminals", "keyboard run_terminal terminal_screen"),
    (".wake.sessions", ".team.sessions", "own_agent"),
)
# The parent, the old module, and the module that now has its contents.
_MERGES: Final = (
    (".durable", "task", "app"),
    (".features.retention", "transcript_removal", "task_removal"),
    (".service.pages", "sparklines", "charts"),
    (".service.pages", "time_ranges", "periods"),
)
_CURRENT: Final = {
    f"tessera{old}.{name}": f"tessera{new}.{name}" for old, new, names in _MOVES for name in names.split()
} | {f"tessera{parent}.{old}": f"tessera{parent}.{new}" for parent, old, new in _MERGES}


def current_name(module: str) -> str:
    """Return the current path of a module, which is `module` itself unless it has moved."""
    name, *parts = module.split(".")
    for part in parts:
        name = f"{name}.{part}"
        while name in _CURRENT:
            name = _CURRENT[name]
    return name
