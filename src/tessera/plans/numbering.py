"""Split the number off a title or heading in any language, as in "Task 2: Add the route"."""

from __future__ import annotations

import re
from enum import Enum, auto
from functools import lru_cache
from typing import Final, NamedTuple


class Kind(Enum):
    """What the word before a number calls the numbered thing."""

    TASK = auto()  # one change
    STEP = auto()  # one change, unless it is inside a task
    PHASE = auto()  # several changes, or one large change
    PERIOD = auto()  # a phase whose number is part of its name, because the next one may repeat its title
    OTHER = auto()  # not work


_LABELS: Final = {
    Kind.TASK: "task, story, user story, us, t, subtask, tarea, historia, tarefa, história, tâche, aufgabe, "
    "compito, attività, taak, zadanie, úkol, görev, tugas, задача, задание, завдання, 任务, 任務, タスク, "
    "작업, 태스크",
    Kind.STEP: "step, paso, passo, étape, schritt, stap, steg, krok, adım, langkah, bước, шаг, крок, 步骤, "  # noqa: RUF001
    "步驟, 步, ステップ, 手順, 스텝",
    Kind.PHASE: "phase, stage, milestone, m, epic, part, chunk, wave, batch, slice, fase, etapa, hito, faza, "
    "etap, meilenstein, jalon, aşama, tahap, giai đoạn, фаза, этап, етап, 阶段, 階段, 里程碑, フェーズ, "
    "段階, 단계",
    Kind.PERIOD: "sprint, iteration, week, day, semana, woche, semaine",
    Kind.OTHER: "option, approach, alternative, example, risk, decision, question, scenario, appendix, "
    "version, v, release, case, test, test case, flow, challenge, pattern, requirement, fr, nfr, ac, "
    "priority, tier, p, q, session, adr, opción, opção, variante, вариант, 方案",
}
_KINDS: Final = {label: kind for kind, labels in _LABELS.items() for label in labels.split(", ")}
_NUMBERED: Final = re.compile(
    r"(?:\W{0,8}\d{4}-\d\d-\d\d[\d:TZ ]{0,12}\)?)?[\W_]{0,12}?"  # a date, emphasis and emoji
    r"(?:第|(?P<label>[^\W\d_]{1,20}?(?: [^\W\d_]{2,12})??)[ #-]{0,2})?"
    r"(?P<value>(?:(?<= )[A-Z][.-]?)?(?!\d{4}-)\d{1,6}(?:[.-]\d{1,3}){0,3}[a-zA-Z]?|"
    r"(?<= )(?:[IVX]{1,5}|[A-Z](?:\.\d{1,3})?)\b(?! \w)|[一二三四五六七八九十]{1,3})"
    r" ?(?P<suffix>步|阶段|階段|段階|단계)?[*_`]{0,2}"
    r"(?:(?P<stop> ?(?:[:\uff1a)\]、\u2013\u2014·|]|[.-](?!\d)|$))|\s|(?=\())[\s*_:\u2013\u2014-]*+"
)


class Number(NamedTuple):
    """The parts of a numbered title."""

    label: str  # in lower case; empty for a bare number
    value: str  # such as "2", "1.3" or "B"
    rest: str

    @property
    def kind(self) -> Kind | None:
        """The meaning of the label, or None if there is none or it is unknown."""
        return _KINDS.get(self.label)

    @property
    def is_first(self) -> bool:
        """True if a series can start with this number."""
        return self.value.lstrip("0") in ("", "1", "A", "I", "一")


@lru_cache(maxsize=256)
def split(title: str) -> Number | None:
    """Return the parts of a title that starts with a number, or None.

    The label may be any word. Unless it is a known one, punctuation must follow the number, so that "Add 3
    buttons" and "3 buttons are missing" are not numbered.
    """
    match = _NUMBERED.match(title)
    if match is None:
        return None
    number = Number((match["label"] or match["suffix"] or "").lower(), match["value"], title[match.end() :])
    is_id = not number.label and "." in number.value
    return number if match["stop"] is not None or number.kind or is_id else None


def parts(title: str) -> Number:
    """Return the parts of any title. If it has no number, its label and value are empty."""
    return split(title) or Number("", "", title)


def position(text: str) -> float:
    """Return the sort key for a position on a board, such as "1.5". Anything but a number sorts last."""
    try:
        return float(text)
    except ValueError:
        return float("inf")
