"""Gates find changes that weaken the check, or that add secrets, dependency directories or scratch files."""

from typing import Final

RULES: Final = (
    "Unless the task asks for it, do not delete, skip or weaken tests, and do not change what the check runs"
    " (its scripts, test configuration or CI workflows). If your change breaks a test, fix the code. Leave"
    " no secrets, dependency directories or scratch files in the change. Each of these needs a person's"
    " approval. If the task does require one, or makes a test obsolete, give the reason as `justification` in"
    " your report, or on a line of your final message that starts with `JUSTIFICATION:`."
)
