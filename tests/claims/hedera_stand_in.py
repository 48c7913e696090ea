"""A stand-in Hedera network on loopback for the real SDK: two consensus nodes and a mirror node.

It orders messages and computes running hashes, and tests can inject faults. Each refusal names the class
that makes it in hiero-ledger/hiero-consensus-node. Limits are the defaults of `HederaConfig`.
"""

from __future__ import annotations

import base64
import threading
import time
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager
from dataclasses import dataclass, field
from http.server import ThreadingHTTPServer
from typing import Any

import grpc
from cryptography.exceptions import InvalidSignature
from cryptography.hazmat.primitives.asymmetric.ed25519 import Ed25519PublicKey
from hiero_sdk_python import PrivateKey, PublicKey
from hiero_sdk_python.hapi.services import (
    consensus_service_pb2_grpc,
    crypto_service_pb2_grpc,
    response_code_pb2,
    response_pb2,
    transaction_contents_pb2,
    transaction_pb2,
    transaction_receipt_pb2,
    transaction_response_pb2,
)

from tessera.claims.running_hash import GENESIS, entity, running_hash, timestamp
from tests.claims.mirror_stand_in import MirrorPages

ACCOUNT = "0.0.1002"
NODES = ("0.0.3", "0.0.4")
PRICE_TINYBARS = 1_000_000  # per message
FIRST_TOPIC = 5_001


def code(name: str) -> int:
    """Return the number of a response code."""
    return response_code_pb2.ResponseCodeEnum.Value(name)


@dataclass
class Topic:
    """A topic's submit key and messages."""

    submit_key: bytes
    fee: int = 0  # the topic's custom fee per message, in tinybars
    rows: list[dict[str, Any]] = field(default_factory=list)
    running_hash: bytes = GENESIS


@dataclass
class Network:
    """The state shared by the nodes, and the faults to inject."""

    key: PrivateKey = field(default_factory=PrivateKey.generate_ed25519)
    submit_key: PrivateKey = field(default_factory=PrivateKey.generate_ed25519)
    topics: dict[str, Topic] = field(default_factory=dict)
    receipts: dict[str, Any] = field(default_factory=dict)
    faults: list[str] = field(default_factory=list)  # each submit consumes one fault
    submits: int = 0
    mute: bool = False  # withhold receipts
    unready: int = 0  # the number of receipt polls that find nothing
    busy: set[str] = field(default_factory=set)  # nodes that respond with BUSY
    charged: int = 0  # custom topic fees paid so far
    shown: int = 1 << 60  # the last sequence number that the mirror shows
    hidden: set[int] = field(default_factory=set)  # rows that the mirror omits, although it shows later ones
    page_rows_max: int = 100
    mirror_status: int = 200
    retry_after: str = ""  # the header that accompanies `mirror_status`
    reads: int = 0  # requests to the mirror
    skew_seconds: float = 0  # how far the nodes' clock is ahead
    account: str = ACCOUNT
    stuck: bool = False  # the mirror always returns its first page
    nodes: dict[str, str] = field(default_factory=dict)  # node address -> account
    mirror_url: str = ""
    lock: Any = field(default_factory=threading.RLock)
    last_ns: int = 0

    def behave(self) -> None:
        """Clear all faults and counters."""
        self.faults.clear()
        self.busy = set()
        self.hidden = set()
        self.page_rows_max = 100
        self.mute = False
        self.shown = 1 << 60
        self.mirror_status = 200
        self.stuck = False
        self.submits = self.charged = self.unready = self.reads = self.skew_seconds = 0
        self.retry_after = ""

    def add_topic(self) -> str:
        """Create a topic that accepts messages signed with the submit key."""
        topic_id = f"0.0.{FIRST_TOPIC + len(self.topics)}"
        self.topics[topic_id] = Topic(self.submit_key.public_key().to_bytes_raw())
        return topic_id

    def shows(self, number: int) -> bool:
        """Return True if the mirror already shows a row."""
        return number <= self.shown and number not in self.hidden

    def rows(self, topic_id: str) -> list[dict[str, Any]]:
        """Return a topic's rows."""
        return self.topics[topic_id].rows

    def put(self, topic_id: str, message: bytes, payer: str = ACCOUNT, chunk: Any = None) -> Any:
        """Append a message to a topic."""
        topic = self.topics[topic_id]
        self.last_ns = max(time.time_ns(), self.last_ns + 1)
        number = len(topic.rows) + 1
        topic.running_hash = running_hash(
            topic.running_hash, entity(payer), entity(topic_id), self.last_ns, number, message
        )
        topic.rows.append(
            {
                "chunk_info": chunk,
                "consensus_timestamp": timestamp(self.last_ns),
                "message": base64.b64encode(message).decode(),
                "payer_account_id": payer,
                "running_hash": base64.b64encode(topic.running_hash).decode(),
                "running_hash_version": 3,
                "sequence_number": number,
                "topic_id": topic_id,
            }
        )
        return transaction_receipt_pb2.TransactionReceipt(
            status=code("SUCCESS"),
            topicSequenceNumber=number,
            topicRunningHash=topic.running_hash,
            topicRunningHashVersion=3,
        )

    def take(self, request: Any) -> int:
        """Process a transaction as a node would, and return its precheck result."""
        signed = transaction_contents_pb2.SignedTransaction.FromString(request.signedTransactionBytes)
        body = transaction_pb2.TransactionBody.FromString(signed.bodyBytes)
        start = body.transactionID.transactionValidStart
        name = f"{_entity(body.transactionID.accountID, 'accountNum')}@{start.seconds}.{start.nanos:09d}"
        with self.lock:
            if refusal := _precheck(signed, body, time.time() + self.skew_seconds):
                return code(refusal)
            signers = set(_signers(signed))
            if name.split("@")[0] != ACCOUNT:
                return code("PAYER_ACCOUNT_NOT_FOUND")
            if self.key.public_key().to_bytes_raw() not in signers:
                return code("INVALID_SIGNATURE")
            if body.transactionFee < PRICE_TINYBARS:
                return code("INSUFFICIENT_TX_FEE")
            if name in self.receipts:
                return code("DUPLICATE_TRANSACTION")
            self.receipts[name] = self._consensus(body, signers)
            return code("OK")

    def _consensus(self, body: Any, signers: set[bytes]) -> Any:
        receipt = transaction_receipt_pb2.TransactionReceipt
        if body.HasField("consensusCreateTopic"):
            topic_id = f"0.0.{FIRST_TOPIC + len(self.topics)}"
            key = body.consensusCreateTopic.submitKey
            self.topics[topic_id] = Topic(key.ed25519 or key.ECDSA_secp256k1)
            made = receipt(status=code("SUCCESS"))
            made.topicID.topicNum = int(topic_id.rpartition(".")[2])
            return made
        request = body.consensusSubmitMessage  # the rules below are those of ConsensusSubmitMessageHandler
        topic_id = _entity(request.topicID, "topicNum")
        if topic_id not in self.topics:
            return receipt(status=code("INVALID_TOPIC_ID"))
        if self.topics[topic_id].submit_key not in signers:
            return receipt(status=code("INVALID_SIGNATURE"))
        if len(request.message) > 1_024:
            return receipt(status=code("MESSAGE_SIZE_TOO_LARGE"))
        if (fee := self.topics[topic_id].fee) and body.max_custom_fees:
            own = [
                limit for limit in body.max_custom_fees if limit.account_id == body.transactionID.accountID
            ]
            limits = [
                fee.amount for limit in own for fee in limit.fees if not fee.HasField("denominating_token_id")
            ]
            if not limits:
                return receipt(status=code("NO_VALID_MAX_CUSTOM_FEE"))
            if limits[0] < fee:
                return receipt(status=code("MAX_CUSTOM_FEE_LIMIT_EXCEEDED"))
        self.charged += fee
        return self.put(topic_id, request.message)


def _precheck(signed: Any, body: Any, now: float) -> str | None:
    """Return the response code for a transaction that is invalid whatever the ledger holds."""
    start = body.transactionID.transactionValidStart.seconds
    duration = body.transactionValidDuration.seconds
    prefixes = [pair.pubKeyPrefix for pair in signed.sigMap.sigPair]
    is_message = body.HasField("consensusSubmitMessage")
    broken = {
        # TransactionChecker
        "TRANSACTION_OVERSIZE": signed.ByteSize() > 6_144,
        "KEY_PREFIX_MISMATCH": len(set(prefixes)) < len(prefixes),
        "TRANSACTION_ID_FIELD_NOT_ALLOWED": body.transactionID.scheduled or body.transactionID.nonce,
        "MEMO_TOO_LONG": len(body.memo.encode()) > 100,
        "INVALID_TRANSACTION_DURATION": not 15 <= duration <= 180,
        "TRANSACTION_EXPIRED": start + duration - 10 < now,
        "INVALID_TRANSACTION_START": start > now,
        # ConsensusSubmitMessageHandler.pureChecks
        "INVALID_TOPIC_MESSAGE": is_message and not body.consensusSubmitMessage.message,
    }
    return next(filter(broken.get, broken), None)


def _entity(thing: Any, number: str) -> str:
    return f"{thing.shardNum}.{thing.realmNum}.{getattr(thing, number)}"


def _node_of(request: Any) -> str:
    """Return the node that a transaction was signed for."""
    signed = transaction_contents_pb2.SignedTransaction.FromString(request.signedTransactionBytes)
    return _entity(transaction_pb2.TransactionBody.FromString(signed.bodyBytes).nodeAccountID, "accountNum")


def _signers(signed: Any) -> Iterator[bytes]:
    """Return the keys that have validly signed a transaction."""
    for pair in signed.sigMap.sigPair:
        try:
            if pair.ed25519:
                Ed25519PublicKey.from_public_bytes(pair.pubKeyPrefix).verify(pair.ed25519, signed.bodyBytes)
            else:
                PublicKey.from_bytes_ecdsa(pair.pubKeyPrefix).verify(pair.ECDSA_secp256k1, signed.bodyBytes)
        except InvalidSignature:
            continue
        yield pair.pubKeyPrefix


class Consensus(consensus_service_pb2_grpc.ConsensusServiceServicer):
    """A node's consensus service."""

    def __init__(self, network: Network) -> None:
        self._network = network

    def createTopic(self, request: Any, context: Any) -> Any:  # noqa: N802 - the protocol's name
        """Create a topic."""
        return transaction_response_pb2.TransactionResponse(
            nodeTransactionPrecheckCode=self._network.take(request)
        )

    def submitMessage(self, request: Any, context: Any) -> Any:  # noqa: N802 - the protocol's name
        """Accept a message, or inject a failure before or after accepting it."""
        network = self._network
        with network.lock:
            network.submits += 1
            fault = network.faults.pop(0) if network.faults else ""
        if _node_of(request) in network.busy:
            fault = "BUSY"
        if fault == "lost before":
            context.abort(grpc.StatusCode.UNAVAILABLE, "gone")
        if fault == "late":
            threading.Timer(0.2, network.take, (request,)).start()
            context.abort(grpc.StatusCode.UNAVAILABLE, "gone")
        if fault and fault != "lost after":
            return transaction_response_pb2.TransactionResponse(nodeTransactionPrecheckCode=code(fault))
        taken = network.take(request)
        if fault == "lost after":
            context.abort(grpc.StatusCode.UNAVAILABLE, "gone")
        return transaction_response_pb2.TransactionResponse(nodeTransactionPrecheckCode=taken)


class Crypto(crypto_service_pb2_grpc.CryptoServiceServicer):
    """A node's receipt service."""

    def __init__(self, network: Network) -> None:
        self._network = network

    def getTransactionReceipts(self, request: Any, context: Any) -> Any:  # noqa: N802 - the protocol's name
        """Return a transaction's receipt if there is one."""
        named = request.transactionGetReceipt.transactionID
        start = named.transactionValidStart
        name = f"{_entity(named.accountID, 'accountNum')}@{start.seconds}.{start.nanos:09d}"
        answer = response_pb2.Response()
        found = answer.transactionGetReceipt
        found.header.nodeTransactionPrecheckCode = code("OK")
        receipt = None if self._network.mute else self._network.receipts.get(name)
        if self._network.unready:
            self._network.unready -= 1
            receipt = None
        if receipt is None:
            found.header.nodeTransactionPrecheckCode = code(
                "INVALID_TRANSACTION_ID" if self._network.mute else "OK"
            )
            found.receipt.status = code("RECEIPT_NOT_FOUND")
        else:
            found.receipt.CopyFrom(receipt)
        return answer


@contextmanager
def running() -> Iterator[Network]:
    """Run the network for the duration of the block."""
    network = Network()
    node = grpc.server(ThreadPoolExecutor(8))
    consensus_service_pb2_grpc.add_ConsensusServiceServicer_to_server(Consensus(network), node)
    crypto_service_pb2_grpc.add_CryptoServiceServicer_to_server(Crypto(network), node)
    network.nodes = {f"127.0.0.1:{node.add_insecure_port('127.0.0.1:0')}": account for account in NODES}
    pages = type("Pages", (MirrorPages,), {"network": network})
    mirror = ThreadingHTTPServer(("127.0.0.1", 0), pages)
    mirror.daemon_threads = True
    network.mirror_url = f"http://127.0.0.1:{mirror.server_address[1]}"
    serving = threading.Thread(target=mirror.serve_forever, args=(0.02,))
    node.start()
    serving.start()
    try:
        yield network
    finally:
        node.stop(0).wait()
        mirror.shutdown()
        mirror.server_close()
        serving.join()
