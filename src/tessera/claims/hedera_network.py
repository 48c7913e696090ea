"""Send messages to Hedera, a public ledger, through its SDK, which is an optional dependency.

Tessera can log agents' task claims there. A topic is an ordered stream of messages, and the payer is the
account that signs them and pays their fees, in the currency hbar. `hedera_log.py` handles retries.
"""

from __future__ import annotations

import enum
import logging
import threading
from collections.abc import Callable, Mapping
from concurrent.futures import Future
from contextlib import suppress
from pathlib import Path
from typing import Any, Final

from hiero_sdk_python import (
    AccountId,
    Client,
    CustomFeeLimit,
    CustomFixedFee,
    Hbar,
    PrivateKey,
    ResponseCode,
    TopicCreateTransaction,
    TopicId,
    TopicMessageSubmitTransaction,
    TransactionGetReceiptQuery,
)
from hiero_sdk_python.exceptions import MaxAttemptsError, PrecheckError, ReceiptStatusError
from hiero_sdk_python.logger.log_level import LogLevel
from msgspec import Struct

from tessera.core.errors import InvalidRequest, Unavailable
from tessera.core.text.text_decoding import NotText, decoded

ATTEMPT_SECONDS: Final = 5.0  # timeout for one request to a node
RECEIPT_SECONDS: Final = 10.0  # how long to wait for consensus
POLL_SECONDS: Final = 0.5  # interval for polling the receipt
VALID_SECONDS: Final = 120  # how long the network accepts a signed message
_PUBLIC_NETWORKS: Final = ("mainnet", "testnet", "previewnet")
_RETRYABLE: Final = frozenset(  # the message was not accepted, but a retry may succeed
    {
        ResponseCode.BUSY,
        ResponseCode.PLATFORM_NOT_ACTIVE,
        ResponseCode.PLATFORM_TRANSACTION_NOT_CREATED,
        ResponseCode.INVALID_NODE_ACCOUNT,
    }
)
_ADVICE: Final = {
    "INVALID_SIGNATURE": "check that the key files belong to the account and the topic, and write ecdsa: "
    "before a raw ECDSA key",
    "INSUFFICIENT_PAYER_BALANCE": "add funds to the account",
    "INSUFFICIENT_TX_FEE": "raise TESSERA_HEDERA_FEE_HBAR_MAX",
    "INVALID_TRANSACTION_START": "check this machine's clock, which is ahead of the network's",
    "TRANSACTION_EXPIRED": "check this machine's clock, which is behind the network's",
    "PAYER_ACCOUNT_NOT_FOUND": "check TESSERA_HEDERA_ACCOUNT and TESSERA_HEDERA_NETWORK",
}
_RAW_KEY_DIGITS: Final = 64
_RAW_KEY_PARSERS: Final = {"ed25519": PrivateKey.from_string_ed25519, "ecdsa": PrivateKey.from_string_ecdsa}


logging.getLogger("hiero_sdk_python").addHandler(logging.NullHandler())  # keeps the SDK off standard output


class SendOutcome(enum.Enum):
    """The outcome of one attempt to send a message to a Hedera node."""

    ACCEPTED = "taken"
    LATER = "later"  # not accepted; can be retried
    UNKNOWN = "unknown"  # may have been accepted
    REJECTED = "refused"  # not accepted; retrying will not help


class Signed(Struct, frozen=True):
    """A message that is signed and ready to send to the Hedera network.

    Resending is safe: Hedera accepts the message at most once, even through different nodes.
    """

    for_nodes: list[Any]  # a copy of the transaction signed for each node
    transaction_id: str  # account@seconds.nanoseconds
    valid_start: str  # seconds.nanoseconds


class Placed(Struct, frozen=True):
    """The position that Hedera assigned to a message in its topic (message stream)."""

    sequence_number: int
    running_hash: bytes


class Network:
    """A thread-safe connection to a Hedera network with a payer account. It connects on first use."""

    def __init__(
        self,
        network: str | Mapping[str, str],
        account: str,
        key: str,
        *,
        submit_key: str | None = None,
        fee_hbar_max: float = 1.0,
    ) -> None:
        """Set up a client for the Hedera public ledger, without connecting yet.

        Args:
            network: A public network's name, or a mapping from each node's `host:port` to its account.
            account: The account that pays the fees.
            key: The account's private key in hex, DER-encoded or raw.
            submit_key: The private key for writing to topics. Defaults to `key`.
            fee_hbar_max: The highest fee to pay for one message.
        """
        self.account = account
        self._payer = f"accounts/{account}"
        self._name = network
        self._key = SigningKey(key)
        self._submit_key = self._key if submit_key is None else SigningKey(submit_key)
        self._fee = Hbar(fee_hbar_max)
        # A topic can charge a custom fee, and the network would deduct any amount unless a limit is set.
        self._no_custom_fee = CustomFeeLimit(AccountId.from_string(account), [CustomFixedFee(amount=0)])
        self._lock = threading.Lock()
        self._opened: Future[Any] | None = None

    def identify_keys(self, public_key_of: Callable[[str], str], topic_id: str | None) -> None:
        """Determine the algorithms of raw keys from the public keys of the account and the topic."""
        self._key.identify(self._payer, public_key_of)
        if topic_id is not None and self._submit_key is not self._key:
            self._submit_key.identify(f"topics/{topic_id}", public_key_of)

    def sign(self, topic_id: str, message: bytes) -> Signed:
        """Sign a message once for each Hedera node that it may be sent to.

        Raises `Unavailable` if the list of nodes cannot be loaded. Nothing has been sent in that case.
        """
        client = self._client()
        first = self._message(topic_id, message).freeze_with(client)
        transaction_id = first.transaction_id
        nodes = first.node_account_ids
        for_nodes = []
        for node in nodes:
            transaction = self._message(topic_id, message)
            transaction.set_transaction_id(transaction_id).set_node_account_ids([node])
            transaction.freeze_with(client).sign(self._key.for_entity(self._payer))
            if self._submit_key is not self._key:
                transaction.sign(self._submit_key.for_entity(f"topics/{topic_id}"))
            for_nodes.append(transaction)
        first_node = transaction_id.valid_start.nanos % len(nodes)  # vary the first node to spread the load
        valid_start = f"{transaction_id.valid_start.seconds}.{transaction_id.valid_start.nanos:09d}"
        return Signed(
            for_nodes[first_node:] + for_nodes[:first_node],
            f"{transaction_id.account_id}@{valid_start}",
            valid_start,
        )

    def _message(self, topic_id: str, message: bytes) -> Any:
        transaction = TopicMessageSubmitTransaction(
            topic_id=TopicId.from_string(topic_id), message=message, max_chunks=1
        )
        transaction.transaction_fee = self._fee
        transaction.add_custom_fee_limit(self._no_custom_fee)
        transaction.set_transaction_valid_duration(VALID_SECONDS)
        transaction.set_max_attempts(1).set_min_backoff(0).set_max_backoff(0)  # the caller handles retries
        transaction.set_grpc_deadline(ATTEMPT_SECONDS)
        return transaction

    def submit(self, signed: Signed, attempt: int) -> tuple[SendOutcome, str]:
        """Send a message once, and return the outcome with the network's status text.

        `attempt` counts from 0 and selects the node. Each retry goes to a different node in rotation, so that
        one busy node cannot block the message.
        """
        try:
            signed.for_nodes[attempt % len(signed.for_nodes)].execute(self._client(), wait_for_receipt=False)
        except PrecheckError as error:
            return _outcome(error), error.status.name
        except MaxAttemptsError as error:
            if isinstance(error.last_error, PrecheckError):
                return _outcome(error.last_error), error.last_error.status.name
            if error.last_error is None:  # no node was tried, because all are in backoff
                return SendOutcome.LATER, "no node"
            return SendOutcome.UNKNOWN, type(error.last_error).__name__
        except RuntimeError as error:  # the SDK raises this when all nodes are in backoff
            return SendOutcome.LATER, str(error)
        except Exception as error:  # after an SDK or channel failure, the message may have been sent
            return SendOutcome.UNKNOWN, type(error).__name__
        return SendOutcome.ACCEPTED, "OK"

    def placed(self, signed: Signed) -> Placed | None:
        """Wait for Hedera to confirm a sent message, and return the message's position.

        Return None if no confirmation arrives. Raises `Unavailable` with `definite=True` if Hedera rejected
        the message.
        """
        query = TransactionGetReceiptQuery().set_transaction_id(signed.for_nodes[0].transaction_id)
        query.set_validate_status(True).set_grpc_deadline(ATTEMPT_SECONDS)
        query.set_min_backoff(POLL_SECONDS / 2).set_max_backoff(POLL_SECONDS)
        query.set_max_attempts(int(RECEIPT_SECONDS / POLL_SECONDS))
        try:
            receipt = query.execute(self._client(), timeout=RECEIPT_SECONDS)
        except ReceiptStatusError as error:
            if error.status in (ResponseCode.RECEIPT_NOT_FOUND, ResponseCode.UNKNOWN):
                return None
            raise rejection("the claim message", error.status.name) from error
        except Exception:  # no other error proves that the message was not accepted
            return None
        return Placed(receipt.topic_sequence_number, bytes(receipt.topic_running_hash))

    def create_topic(self) -> str:
        """Create a topic (an append-only message stream) on Hedera, and return its id.

        Writing to the topic requires the constructor's `submit_key`. The topic's description is left empty,
        because it would be public.
        """
        transaction = TopicCreateTransaction(submit_key=self._submit_key.for_entity(self._payer).public_key())
        try:
            receipt = transaction.execute(self._client(), validate_status=True)
        except Exception as error:
            if isinstance(error, PrecheckError) and _outcome(error) is SendOutcome.REJECTED:
                raise rejection("the new topic", error.status.name) from error
            raise Unavailable(
                "the Hedera network did not confirm that the topic was created "
                f"({type(error).__name__}): try again; at worst, this leaves an unused topic"
            ) from error
        return str(receipt.topic_id)

    def close(self) -> None:
        """Close the connections to the nodes."""
        with self._lock:
            opened, self._opened = self._opened, None
        if opened is not None:
            opened.add_done_callback(_close)

    def _client(self) -> Any:
        """Return the SDK client, creating it on first use.

        Discovering a public network's nodes can take half a minute, so the client is created in a background
        thread. Raises `Unavailable` if the client is not ready within `ATTEMPT_SECONDS`.
        """
        with self._lock:
            if self._opened is None or (self._opened.done() and self._opened.exception() is not None):
                self._opened = Future()
                threading.Thread(target=self._open_into, args=(self._opened,), daemon=True).start()
            opened = self._opened
        try:
            client = opened.result(ATTEMPT_SECONDS)
        except TimeoutError:
            raise Unavailable(
                "the Hedera network's nodes are still being looked up: try again in a few seconds",
                definite=True,
            ) from None
        return client.set_operator(AccountId.from_string(self.account), self._key.for_entity(self._payer))

    def _open_into(self, opened: Future[Any]) -> None:
        try:
            opened.set_result(self._open())
        except BaseException as error:
            opened.set_exception(error)

    def _open(self) -> Any:
        try:
            if isinstance(self._name, str):
                client = getattr(Client, f"for_{self._name}")()
            else:
                nodes = {address: AccountId.from_string(account) for address, account in self._name.items()}
                client = Client.for_network(nodes)
                # After some errors, the SDK would replace these nodes with its built-in list.
                client.update_network = lambda: client
            client.logger.set_level(LogLevel.DISABLED)  # Tessera logs the relevant errors itself
            return client
        except Exception as error:
            raise Unavailable(
                f"cannot reach the Hedera network ({type(error).__name__})", definite=True
            ) from error


def _close(opened: Future[Any]) -> None:
    if opened.exception() is None:
        opened.result().close()


def parse_network(text: str) -> str | dict[str, str]:
    """Parse TESSERA_HEDERA_NETWORK: a public network's name, or comma-separated `account=host:port` pairs."""
    if text in _PUBLIC_NETWORKS:
        return text
    pairs = [pair.strip().partition("=") for pair in text.split(",")]
    nodes = {address: account for account, _, address in pairs if account and address}
    if len(nodes) != len(pairs):
        raise InvalidRequest(
            f"TESSERA_HEDERA_NETWORK: expected {', '.join(_PUBLIC_NETWORKS)}, or a comma-separated list "
            "of nodes such as 0.0.3=host:port"
        )
    return nodes


def read_key(path: str) -> str:
    """Read a private key from a file."""
    try:
        return decoded(Path(path).read_bytes()).strip()
    except (OSError, NotText) as error:
        raise InvalidRequest(f"{path}: the private key cannot be read ({type(error).__name__})") from error


def _outcome(error: Any) -> SendOutcome:
    if error.status == ResponseCode.DUPLICATE_TRANSACTION:
        return SendOutcome.ACCEPTED
    return SendOutcome.LATER if error.status in _RETRYABLE else SendOutcome.REJECTED


def rejection(subject: str, status: str) -> Unavailable:
    """Return the error for a transaction that Hedera rejected with the response code `status`."""
    advice = f": {_ADVICE[status]}" if status in _ADVICE else ""
    return Unavailable(f"the Hedera network rejected {subject}: {status}{advice}", definite=True)


class SigningKey:
    """A private key in hex: DER, or raw with an optional `ecdsa:` or `ed25519:`. A `0x` is ignored.

    A raw key has 32 bytes for both Ed25519 and ECDSA, so its text does not reveal the algorithm. The public
    key that the ledger holds for the account or topic does.
    """

    def __init__(self, text: str) -> None:
        algorithm, _, digits = text.lower().rpartition(":")
        digits = digits.strip().removeprefix("0x")
        if len(digits) != _RAW_KEY_DIGITS:
            parsers = [PrivateKey.from_string_der]
        elif algorithm in _RAW_KEY_PARSERS:
            parsers = [_RAW_KEY_PARSERS[algorithm]]
        else:
            parsers = list(_RAW_KEY_PARSERS.values())
        self._candidates: list[Any] = []
        for parse in parsers:
            with suppress(Exception):  # the SDK's error message would contain the key
                self._candidates.append(parse(digits))
        if not self._candidates:
            raise InvalidRequest("invalid private key: expected DER in hex, or 64 hex digits")
        self._identified: dict[str, Any] = {}

    def identify(self, entity: str, public_key_of: Callable[[str], str]) -> None:
        """Look up which algorithm an account or topic uses, unless that is already known."""
        if len(self._candidates) == 1 or entity in self._identified:
            return
        public = public_key_of(entity).lower()
        for candidate in self._candidates:
            if candidate.public_key().to_string_raw() in public:  # it may be one of a list of keys
                self._identified[entity] = candidate

    def for_entity(self, entity: str) -> Any:
        """Return the SDK's key for an account or topic. A raw key that was not identified is Ed25519."""
        return self._identified.get(entity, self._candidates[0])
