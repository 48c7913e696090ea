"""Reason codes that say why a wake-up prompt was delayed or failed, each with an explanation.

A code may be followed by a colon and details from the system. The table in docs/reference/states.md is
generated from this module.
"""

from __future__ import annotations

import re
from collections.abc import Mapping
from typing import Any, Final

from tessera.wake import states

ACK_TIMEOUT: Final = "ack_timeout"

# Reason code -> what it means and, if applicable, how to fix it.
SENTENCES: Final[dict[str, str]] = {
    states.USER_TYPING: "The user is typing. Delivery resumes when the typing stops.",
    states.DRAFT: "The input box contains an unsent draft. Send it or clear it.",
    "dialog": "The program is asking a question. Answer it.",
    states.BUSY: "The agent is in the middle of a turn and will get the wake when the turn ends.",
    states.BLOCKED: "The agent is waiting for an answer from its user and will get the wake afterwards.",
    "session_not_found": "The agent's process is running, but its session cannot be found.",
    states.IN_BACKGROUND: "The conversation has moved to the background, where only joined agents are woken.",
    "no_inbox": "The agent does not accept messages from other programs. Run `tessera wake doctor`.",
    "no_prompt": "There is no prompt at the cursor. If the program has none, use `wake attach --promptless`.",
    "not_at_prompt": "The cursor is not at a prompt. The program is probably busy.",
    "line_mode": "The program reads plain lines and has no input box. Start it with `wake run --plain`.",
    "no_bracketed_paste": "The program has not enabled bracketed paste. Start it with `wake run --plain`.",
    "output_waits": "The program has not yet read its earlier input.",
    "another_wake": "Another wake is being typed into this terminal.",
    "too_long_for_one_line": "The wake is too long for one line. Try `wake attach --bracketed`.",
    "shell_in_front": "A shell would execute the wake. To allow it, attach or run with `--allow-shell`.",
    "terminal_in_front": "ssh, docker or tmux hides the running program. Override with `--allow-shell`.",
    "editor_in_front": "An editor, pager or picker is open in the terminal. Close it.",
    "password": "The terminal is hiding input, probably for a password prompt.",
    "pane_in_mode": "The pane is in copy mode or a tmux menu. Press q to leave it.",
    "pane_input_off": "The pane's input is disabled. Enable it with `tmux select-pane -e`.",
    "pane_dead": "The pane's program has exited.",
    "pane_changed": "The pane's program or tmux server was replaced just before the paste.",
    "pane_changed_before_enter": "The pane changed after the paste, so Enter was not pressed.",
    "tmux_timeout": "The tmux server is not responding.",
    "tmux_missing": "The wake service cannot run tmux. Restart the service with tmux on its PATH.",
    "unforeseen": "An unexpected error occurred, and delivery will be retried. See the service's log.",
    "not_connected": "The terminal's `wake run` process is not connected to the service.",
    "wrapper_silent": "The terminal's `wake run` process did not respond in time.",
    "wrapper_unclear": "The terminal's `wake run` process sent an unrecognized response.",
    "service_restarted": "The service restarted and has not checked the endpoint yet.",
    "stale": "The endpoint is unreachable but may reconnect.",
    "folder_missing": "The directory of the endpoint's file does not exist.",
    "not_a_file": "The endpoint's path is not a regular file.",
    "cannot look at it": "The endpoint's file cannot be accessed.",
    "cannot append": "The endpoint's file cannot be written to.",
    "owner_ended": "The process that owns the endpoint has exited.",
    "command_exit": "The endpoint's command failed. The reason includes its exit code and error output.",
    "command_timeout": "The endpoint's command timed out.",
    "command_not_run": "The endpoint's command could not be started.",
    "no_first_message": "Codex is running without its server. Send it a first message to enable wakes.",
    "no_port": "opencode is running without a server. Start it with `opencode --port 0`.",
    "not_standalone": "opencode 2 is using its shared server. Start it with `opencode --standalone`.",
    "no_conversation": "opencode 2 has no conversation yet. Send it any message.",
    "no_password": "The agent's server requires a password. Start the wake service with the same password.",
    "inbox_refused": "The agent's server rejected the wake. The reason includes its response.",
    "inbox_silent": "The agent's server did not respond. It may have received the wake.",
    "already_queued": "The agent already received the wake in an earlier attempt.",
    "draft_before_wake": "The input box contained other text besides the wake, so Enter was not pressed.",
    "composer_not_proven": "The pasted wake did not appear in the input box, so Enter was not pressed.",
    "enter_not_taken": "Enter was pressed, but the wake is still in the input box.",
    "write_timeout": "Typing the wake took too long, so Enter was not pressed.",
    "lease_lost": "The attempt's lease expired before it finished. Delivery will be retried.",
    "lease_expired": "The attempt timed out, or the service stopped during it.",
    ACK_TIMEOUT: "The wake was written but not acknowledged in time.",
    states.WITHDRAWN: "The sender withdrew the wake, because it is no longer needed.",
    states.NOT_READY: "The endpoint was not ready. Nothing was typed.",
    states.STAGED: "The text may be in the input box, but it was not submitted.",
    states.LOST: "The endpoint is gone.",
    "endpoint_gone": "The endpoint has ended. Run `tessera wake retry ID` to deliver to another one.",
    "endpoint_detached": "The endpoint was detached. Run `tessera wake retry ID` to deliver to another one.",
    "endpoint_replaced": "The endpoint was replaced. Run `tessera wake retry ID` to deliver to the new one.",
    "target_unreadable": "The endpoint's registration cannot be read. Attach it again.",
    "did_not_come_back": "The endpoint did not reconnect in time.",
}
ENDPOINT_ENDED: Final = frozenset(f"endpoint_{state}" for state in states.ENDED)
_EXIT_CODE: Final = re.compile(r"^(command_exit)_-?[0-9]+$")


def word(reason: str) -> str:
    """Return the code at the start of a reason, such as `command_exit` for `command_exit_1: not found`."""
    return _EXIT_CODE.sub(r"\1", reason.split(": ", 1)[0])


def explained(reason: str) -> str:
    """Return a reason code followed by a sentence that explains it.

    An unknown reason, such as a tmux error, is returned unchanged.
    """
    sentence = SENTENCES.get(word(reason))
    return reason if sentence is None else f"{reason.removesuffix(': ')}. {sentence}"


def why(message: Mapping[str, Any]) -> str | None:
    """Return the reason why a wake-up prompt has not been delivered, or None.

    Once the prompt has been written to the agent's session, earlier failures are no longer reported.
    """
    reason: str | None = message["deferred_reason"] or message["last_failure_reason"]
    is_undelivered = message["state"] in (states.PENDING, states.FAILED)
    is_unacknowledged = message["state"] == states.AWAITING_ACK and reason == ACK_TIMEOUT
    return reason if is_undelivered or is_unacknowledged else None
