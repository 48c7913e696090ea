"""Read Trello's JSON export of a board or of one card. A card's list name is used as its status."""

from __future__ import annotations

from collections import defaultdict
from typing import Any, Final

from tessera.plans import numbering
from tessera.plans.formats.structured.builder import Builder, Entry, body
from tessera.plans.formats.structured.records import Record, objects
from tessera.plans.model import DONE, Item, Place, Plan

TRELLO: Final = "trello"


def is_trello(document: dict[str, Any]) -> bool:
    """Return True if a JSON object is a Trello board or card."""
    cards = document.get("cards")
    if isinstance(cards, list) and any(isinstance(card, dict) and "idList" in card for card in cards):
        return True
    # A large board starts with its history, so its cards may lie beyond the part that is examined.
    return "name" in document and (
        "idList" in document or ("trello.com/b/" in str(document.get("url")) and "actions" in document)
    )


def read_trello(documents: list[Any], file: str) -> Plan:
    """Build a plan with one item for each Trello card, in board order.

    A card's checklists become part of the item's body.
    """
    builder = Builder(TRELLO)
    for board in objects(documents, Place(file, 1)):
        lists = {column.text("id"): column for column in _trello_lists(board)}
        cards = [board] if "idList" in board else board.records("cards")
        checklists = defaultdict(list)
        for checklist in board.records("checklists"):
            checklists[checklist.text("idCard")].append(checklist)
        for card in sorted(
            cards, key=lambda card: (_trello_position(lists.get(card.text("idList"))), _trello_position(card))
        ):
            column = lists.get(card.text("idList"))
            own = sorted(card.records("checklists") or checklists[card.text("id")], key=_trello_position)
            item = Item(
                card.place,
                card.text("name"),
                key=card.text("shortLink", "id") or None,
                body=body(card.text("desc"), [(each.text("name"), _trello_boxes(each)) for each in own]),
                skipped=_trello_skipped(builder, card, column),
            )
            builder.add(Entry(item))
    return builder.finish()


def _trello_lists(board: Record) -> list[Record]:
    """Return the Trello lists (columns) that an export mentions.

    The export of a single card has no `lists` field, so its lists are collected from the card's activity log,
    oldest first.
    """
    if "idList" not in board:
        return board.records("lists")
    changes = [data for action in reversed(board.records("actions")) for data in action.records("data")]
    return [
        column
        for data in (*changes, board)
        for name in ("list", "listAfter")
        for column in data.records(name)
    ]


def _trello_skipped(builder: Builder, card: Record, column: Record | None) -> str | None:
    if card.get("closed") or (column and column.get("closed")):
        return "archived"
    if card.get("dueComplete"):
        return DONE
    if card.get("isTemplate") or card.get("cardRole") == "separator":
        return "not a work item"
    if column is None:
        builder.warn(card.place, "the export does not name the card's list, so the card is treated as open")
        return None
    return builder.skipped(column.place, column.text("name"), "list")


def _trello_position(record: Record | None) -> float:
    return numbering.position(record.text("pos") if record else "")


def _trello_boxes(checklist: Record) -> str:
    return "\n".join(
        f"- [{'x' if box.get('state') == 'complete' else ' '}] {box.text('name')}"
        for box in sorted(checklist.records("checkItems"), key=_trello_position)
    )
