"""Completion in bash, which cuts a line at every `:` and `=`: ids and URLs have them."""

from __future__ import annotations

import os

from click.shell_completion import BashComplete, CompletionItem, split_arg_string

# `$2` is what bash replaces. Where nothing is offered, it offers files.
_SCRIPT = """\
%(complete_func)s() {
    local type value
    COMPREPLY=()
    while IFS=, read -r type value; do
        [[ $type == plain ]] && COMPREPLY+=("$value")
    done < <(env COMP_LINE="${COMP_LINE:0:COMP_POINT}" COMP_REPLACED="$2" \\
        %(complete_var)s=bash_complete "${1/#\\~/$HOME}")
    return 0
}
complete -o nosort -o default -F %(complete_func)s %(prog_name)s
"""
_CURSOR = "\0"


class WholeWords(BashComplete):
    """Reads the line up to the cursor as a command would get it. A script that click alone has written, and
    somebody has saved, is answered as click does.
    """

    source_template = _SCRIPT

    def get_completion_args(self) -> tuple[list[str], str]:
        """The words before the one at the cursor, and that one."""
        if "COMP_REPLACED" not in os.environ:
            return super().get_completion_args()
        _, *words, begun = split_arg_string(os.environ["COMP_LINE"] + _CURSOR)
        return [os.path.expanduser(os.path.expandvars(word)) for word in words], begun.removesuffix(_CURSOR)

    def get_completions(self, args: list[str], incomplete: str) -> list[CompletionItem[str]]:
        """What is offered, without the part of the word that bash leaves standing."""
        begun = incomplete.split("=", 1)[-1] if incomplete.startswith("-") else incomplete
        standing = begun.removesuffix(os.environ.get("COMP_REPLACED", begun))
        return [
            CompletionItem(item.value.removeprefix(standing), item.type)
            for item in super().get_completions(args, incomplete)
        ]
