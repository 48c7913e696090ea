"""The words that issue trackers and planning tools use for states and priorities."""

from __future__ import annotations

import re
from typing import Final

from tessera.plans.model import DONE, DROPPED

OPEN: Final = "open"
DEFERRED: Final = "deferred"
BLOCKED: Final = "marked as blocked"
IN_REVIEW: Final = "in review"
HELD: Final = (DEFERRED, BLOCKED)  # states that also hold back the items that depend on them

_STATE_WORDS: Final = {
    OPEN: "open, opened, reopened, new, to do, todo, to dos, todos, pending, backlog, product backlog, "
    "sprint backlog, ready, ready for development, ready for dev, selected for development, planned, "
    "not started, unstarted, triage, next, up next, next up, in progress, inprogress, doing, started, "
    "active, wip, in development, incomplete, tasks, bugs, offen, zu erledigen, in arbeit, "
    "in bearbeitung, à faire, a faire, en cours, por hacer, pendiente, tareas por hacer, en curso, "
    "en progreso, en proceso, a fazer, fazendo, em andamento, da fare, in corso, te doen, bezig, "
    "do zrobienia, w toku, к выполнению, нужно сделать, в работе, в процессе, "
    "待办, 进行中, 未着手, 進行中, 할 일, 진행 중",
    DONE: "done, closed, complete, completed, finished, resolved, fixed, merged, shipped, released, "
    "deployed, delivered, implemented, erledigt, fertig, abgeschlossen, geschlossen, terminé, terminée, "
    "terminés, fait, fini, hecho, terminado, finalizado, finalizada, completado, completada, "
    " cerrado, feito, "
    "concluído, concluido, concluída, fatto, completato, klaar, gereed, afgerond, klart, færdig, ferdig, "
    "valmis, zrobione, gotowe, hotovo, kész, bitti, selesai, готово, сделано, выполнено, закрыт, "
    "完成, 已完成, 完了, 완료",
    DROPPED: "cancelled, canceled, dropped, rejected, declined, duplicate, invalid, obsolete, abandoned, "
    "wont do, wont fix, wontfix, will not do, not doing, not planned, cannot reproduce, skipped, deleted, "
    "removed, tombstone, archive, archived, trash, verworfen, abgebrochen, annulé, cancelado, "
    "cancelada, отменено, 已取消, übersprungen, entfällt, gestrichen, omitido, omitida, saltado, descartado, "
    "descartada, pulado, annulée, abandonné, abandonnée, ignoré, sauté, saltato, annullato, overgeslagen, "
    "geannuleerd, pominięte, pominięto, anulowane, atlandı, пропущено, пропущен, скасовано, 已跳过, 跳过, "  # noqa: RUF001
    "已跳過, 已放弃, 已废弃, 不做, スキップ, スキップ済み, 見送り, 건너뜀, 생략, 취소됨, ignorado",
    DEFERRED: "deferred, postponed, on hold, paused, icebox, someday, zurückgestellt, reporté, "
    "aplazado, adiado, отложено, 暂缓, 保留, "
    "verschoben, pospuesto, rimandato, uitgesteld, 已推迟, 延期, 보류",
    BLOCKED: "blocked, blockiert, bloqué, bloqueado, заблокировано, 阻塞",
    IN_REVIEW: "review, in review, code review, in code review, under review, needs review, ready for review",
}
_STATES: Final = {word: state for state, words in _STATE_WORDS.items() for word in words.split(", ")}
_QUALIFIERS: Final = frozenset(
    {"not", "be", "get", "almost", "nearly", "partly", "partially", "half", "longer", "nicht"}
)
# Words that often describe the subject of a task instead of its state, as in "List orders (closed)".
_AMBIGUOUS: Final = re.compile(
    "open|opened|new|active|ready|next|tasks|bugs|closed|resolved|fixed|merged|released|deployed|delivered|"
    "rejected|declined|duplicate|invalid|deleted|removed|archived?|trash|review|code review"
)
_EMOJI: Final = "\u23e9-\u23fa\u2600-\u27bf\u2b1b-\u2b55\ufe0f\U0001f300-\U0001faff"
_BRACKETED: Final = r"[(\[\uff08](?P<tag>[^()\[\]]{1,80})[)\]\uff09]"
_END: Final = rf"(?: ?\([\d/. -]{{6,10}}\))?[\s*_`{_EMOJI}]*+$"  # perhaps with a date
_TAGS: Final = (
    re.compile(rf"{_BRACKETED}{_END}"),
    re.compile(rf"(?: -{{1,2}} |[\u2013\u2014]|(?P<emoji>[{_EMOJI}]))(?P<tag>[\w '*/%-]{{1,40}}?){_END}"),
    re.compile(rf"^[\s*_`{_EMOJI}]*+{_BRACKETED}"),
    re.compile(rf"^[\s*_`{_EMOJI}]*+(?P<tag>[A-Z ']{{3,20}}):"),
)
_TAG_NOTE: Final = re.compile(r"[:;,\u2013\u2014]| - |(?<=(?i:deferred)) ")
_PRIORITY_WORDS: Final = {
    3: "blocker",
    2: "highest, urgent, critical, very high, p0",
    1: "high, major, p1",
    0: "medium, normal, none, no priority, p2",
    -1: "low, minor, p3",
    -2: "lowest, trivial, very low, p4",
}
_PRIORITIES: Final = {word: value for value, words in _PRIORITY_WORDS.items() for word in words.split(", ")}


def state_of(name: str) -> str | None:
    """Map a status name such as "To Do" or "Closed" to a state such as `OPEN` or `DONE`.

    Returns None for an unknown name.
    """
    return _STATES.get(_words(name))


def likely_state_of(name: str) -> str | None:
    """Guess the state from a status phrase such as "Done in May" or "Blocked by legal".

    Only the done, dropped, deferred and blocked states are guessed. Otherwise, returns None.
    """
    words = _words(name).split()
    if not words or not _QUALIFIERS.isdisjoint(words):
        return None
    ends = (words[0], " ".join(words[:2]), words[-1])
    return next((state for state in map(_STATES.get, ends) if state in (DONE, DROPPED, *HELD)), None)


def split_tag(title: str) -> tuple[str, str | None]:
    """Return a title without a status such as "(in progress)" or "[DEFERRED]", and that status or None."""
    for match in filter(None, (pattern.search(title) for pattern in _TAGS)):
        tag = _TAG_NOTE.split(match["tag"], 1)[0]
        is_marked = tag.isupper() or match.groupdict().get("emoji")
        state = state_of(tag)
        if state and (is_marked or not _AMBIGUOUS.fullmatch(_words(tag))):
            is_partial = re.search(r"(?<!100)%|^\d+/\d+ ", tag)  # "80% complete"
            return (title[: match.start()] + title[match.end() :]).strip(), OPEN if is_partial else state
    return title, None


def tags(title: str) -> list[str]:
    """Return the parts of a title that may be a status, such as "parked" in "Add export (parked: no API)"."""
    matches = filter(None, (pattern.search(title) for pattern in _TAGS))
    return [_TAG_NOTE.split(match["tag"], 1)[0] for match in matches]


def priority_of(name: str) -> int | None:
    """Return the task priority for a word such as "High". Medium is 0. Return None if it is unknown."""
    return _PRIORITIES.get(_words(name))


def _words(name: str) -> str:
    """Normalize a status or priority name for lookup: "3. Won't Do!" becomes "wont do"."""
    words = re.findall(r"[^\W_]+", re.sub("['\u2019]", "", name.lower()))
    return " ".join(word for word in words if not word.isdigit())
