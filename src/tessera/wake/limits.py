"""Limits and timeouts of the wake service. Each name includes its unit.

A wake is a prompt that the service delivers to a running agent, and an endpoint is an agent session that is
registered to receive wakes. A sweep is the periodic check for deliveries that have timed out.
"""

from typing import Final

SECOND_MS: Final = 1_000

BODY_BYTES_MAX: Final = 8 << 10
METADATA_BYTES_MAX: Final = 4 << 10
LINE_BYTES_MAX: Final = 128 << 10  # A valid send can take 73,710 bytes when fully escaped.
NOTE_BYTES_MAX: Final = 512
TARGET_BYTES_MAX: Final = 4 << 10
NAME_CHARS_MAX: Final = 200
KEY_CHARS_MAX: Final = 255
REPOS_PER_ENDPOINT_MAX: Final = 100
REASON_CHARS_MAX: Final = 200
PLAIN_LINE_BYTES_MAX: Final = 4_000  # A terminal in canonical mode truncates lines at 4,096.

RETRY_MS: Final = (5_000, 15_000, 60_000, 300_000)
ATTEMPTS_MAX: Final = 9
ATTEMPTS_DEFAULT: Final = 3
ACK_SECONDS: Final = 30
SESSION_ACK_SECONDS: Final = 600  # A queued message may wait behind a long turn.
ACK_SECONDS_MAX: Final = 3_600
LEASE_MS: Final = 20_000
WRITE_US: Final = 14_000_000  # Deadline for the last keystroke after a claim, well within the lease.
RECHECK_US: Final = 2_000_000  # Delay before rechecking an endpoint that was not ready.
BLOCKED_US: Final = 10_000_000  # How long a hook's report of a permission prompt stays valid.
PUT_BACK_US: Final = 5_000_000  # Delay after a session rejects a wake.
DEFER_MS_MAX: Final = 600_000  # Being "not ready" for this long counts as a failed attempt.
TTL_MS: Final = 45_000  # How long an endpoint may be stale before it counts as gone.
HEARTBEAT_SECONDS: Final = 15
CHECK_US: Final = 15_000_000  # Interval between endpoint liveness checks.
FRESH_US: Final = 2_000_000  # Maximum age of a liveness check that a send relies on.
SWEEP_US: Final = 1_000_000
FIRST_SWEEP_US: Final = 200_000  # Delay of the sweep after a delivery, to notice its acknowledgement early.
IDLE_SECONDS: Final = 5  # Interval between sweeps while no wake is open.
JUMP_US: Final = 2_000_000  # Drift between the wall and monotonic clocks that counts as a jump.
EXPIRED_PER_SWEEP_MAX: Final = 500
DELIVERIES_MAX: Final = 16  # Concurrent deliveries across all endpoints.

CONNECTIONS_MAX: Final = 64
READ_SECONDS_MAX: Final = 10.0  # For one complete line.
WRITE_SECONDS_MAX: Final = 10.0
CLIENT_SECONDS_MAX: Final = 15.0
SOCKET_PATH_BYTES_MAX: Final = 103  # macOS allows 104 and Linux 108, including the NUL.

PAGE_DEFAULT: Final = 50
PAGE_MAX: Final = 200
EVENTS_WAITING_MAX: Final = 256  # Per subscriber.
EVENTS_KEPT_MAX: Final = 200_000
KEEPALIVE_SECONDS: Final = 15.0

TMUX_SECONDS_MAX: Final = 3.0  # Per tmux command.
QUIET_SECONDS: Final = 4  # Required idle time since the user's last keystroke.
PROVE_US: Final = 1_500_000  # How long to wait for the screen to show the effect of a paste or an Enter.
ENTER_PAUSES_US: Final = (300_000, 1_200_000, 2_000_000, 4_000_000)  # Delay before each Enter press.
# Delay before the first Enter in a tmux pane, except for Claude Code and Codex, which need longer. With the
# two screen checks that follow, Enter arrives about 150 ms after the text.
QUICK_ENTER_US: Final = 130_000
GONE_US: Final = 150_000  # How long a wake must be absent from the input box to count as submitted.
HOLD_US: Final = 3_000_000  # Maximum time to buffer the user's keystrokes while typing a wake.
POLL_SECONDS: Final = 0.05
POLL_US: Final = int(POLL_SECONDS * 1_000_000)
HOOK_SECONDS_MAX: Final = 10.0  # Timeout for an agent's delivery command.

ACK_FILES_MAX: Final = 1_000  # Acknowledgement files collected per repository and sweep.
# For reading the list of repositories that the `gita` tool keeps. See `gita.py`.
REGISTRY_BYTES_MAX: Final = 4 << 20
REGISTRY_TRIES_MAX: Final = 3
REGISTRY_SECONDS: Final = 0.05  # Delay between read attempts.
REGISTRY_YOUNG_SECONDS: Final = 1.0  # A file that changed this recently may still be incomplete.
TRANSCRIPT_BYTES_MAX: Final = 1 << 20  # Read from the end of a session's transcript.
SOCKET_SECONDS_MAX: Final = 3.0  # Per write to a session's socket.
