"""The REST API of the stand-in Hedera network's mirror node.

Each rule names its source in the REST module of hiero-ledger/hiero-mirror-node.
"""

from __future__ import annotations

import json
import operator
import re
from decimal import Decimal
from http.server import BaseHTTPRequestHandler
from typing import TYPE_CHECKING, Any
from urllib.parse import parse_qsl, urlsplit

if TYPE_CHECKING:
    from tests.claims.hedera_stand_in import Network

Query = list[tuple[str, str]]


def _is_positive_long(text: str) -> bool:
    """utils.js, `isPositiveLong`: zero is refused, whatever the operator."""
    return bool(re.fullmatch(r"\d{1,19}", text)) and 0 < int(text) < 2**63


# Names: topicmessage.js, `acceptedTopicsParameters`. Values: utils.js, `filterValidityChecks`.
PARAMETERS = {
    "encoding": re.compile(r"(?i)base64|utf-?8").fullmatch,
    "limit": _is_positive_long,
    "order": re.compile(r"(?i)asc|desc").fullmatch,
    "sequencenumber": _is_positive_long,
    "timestamp": re.compile(r"\d{1,10}(\.\d{1,9})?").fullmatch,
}
# topicmessage.js, `getRangeFromFilters`, which refuses `ne`.
OPERATORS = {
    "": operator.eq,
    "eq": operator.eq,
    "gt": operator.gt,
    "gte": operator.ge,
    "lt": operator.lt,
    "lte": operator.le,
}
COLUMNS = {"sequencenumber": "sequence_number", "timestamp": "consensus_timestamp"}


def _refusal(query: Query) -> str | None:
    for name, condition in query:
        how, _, value = condition.rpartition(":")
        if name not in PARAMETERS:
            return f"Unknown query parameter: {name}"
        if how not in OPERATORS or not PARAMETERS[name](value):
            return f"Invalid parameter: {name}"
    return None


def _key(public: bytes) -> dict[str, str]:
    return {"_type": "ED25519" if len(public) == 32 else "ECDSA_SECP256K1", "key": public.hex()}


class MirrorPages(BaseHTTPRequestHandler):
    """Serves topics' messages, and the keys of topics and the account."""

    network: Network
    protocol_version = "HTTP/1.1"
    disable_nagle_algorithm = True

    def log_message(self, format: str, *args: Any) -> None:
        """Suppress request logging."""

    def do_GET(self) -> None:
        address = urlsplit(self.path)
        network = self.network
        with network.lock:
            network.reads += 1
        if network.mirror_status != 200:  # from a proxy, so without the mirror's error document
            self._respond(network.mirror_status, {})
            return
        match address.path.removeprefix("/api/v1/").split("/"):
            case ["topics", topic_id, "messages"]:
                self._list(topic_id, parse_qsl(address.query, keep_blank_values=True))
            case ["topics", topic_id] if topic_id in network.topics:
                self._respond(200, {"submit_key": _key(network.topics[topic_id].submit_key)})
            case ["accounts", network.account]:
                self._respond(200, {"key": _key(network.key.public_key().to_bytes_raw())})
            case _:
                self._refuse(404, "Not found")

    def _list(self, topic_id: str, query: Query) -> None:
        """topicmessage.js, `getTopicMessages`: an unknown topic is empty."""
        if refusal := _refusal(query):
            self._refuse(400, refusal)
            return
        network = self.network
        rows = network.rows(topic_id) if topic_id in network.topics else []
        rows = [row for row in rows if network.shows(row["sequence_number"])]
        for name, condition in query:
            how, _, value = condition.rpartition(":")
            if name in COLUMNS and not network.stuck:
                rows = [row for row in rows if OPERATORS[how](Decimal(row[COLUMNS[name]]), Decimal(value))]
        if ("order", "desc") in query:
            rows.reverse()
        limit = min(
            int(dict(query).get("limit", 25)), network.page_rows_max
        )  # utils.js, `getLimitParamValue`
        self._respond(200, {"links": {"next": None}, "messages": rows[:limit]})

    def _refuse(self, status: int, message: str) -> None:
        self._respond(status, {"_status": {"messages": [{"message": message}]}})

    def _respond(self, status: int, document: dict[str, Any]) -> None:
        body = json.dumps(document).encode()
        self.send_response(status)
        self.send_header("content-type", "application/json")
        self.send_header("content-length", str(len(body)))
        if self.network.retry_after:
            self.send_header("retry-after", self.network.retry_after)
        self.end_headers()
        self.wfile.write(body)
