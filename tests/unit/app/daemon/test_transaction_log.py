"""One id leads through the log lines of a transaction and of a job."""

from structlog.testing import capture_logs

from node.app.daemon.transaction_log import subject, with_transaction_logging
from node.base.codec import encode
from node.base.types import Digest, OrgId, PeerMessage, Signature, Transaction, TransactionBody, Transactions
from node.ledger.contracts.training import Present

JOB = Digest(b"j" * 32)
PRESENT = Transaction(
    TransactionBody(Digest(bytes(32)), OrgId("bob"), 1, 10, "training", "present", encode(Present(JOB))),
    Signature(bytes(64)),
)


def test_what_a_peer_hands_on_is_logged_under_the_ids_of_transaction_and_job():
    heard = []
    with capture_logs() as lines:
        listen = with_transaction_logging(OrgId("ada"), lambda peer, message: heard.append(message))
        sent = encode(Transactions((PRESENT.encoded,)), PeerMessage)

        listen(OrgId("cyd"), sent)

    (line,) = lines
    assert (line["transaction"], line["job"], line["by"]) == (PRESENT.id.hex(), JOB.hex(), "bob")
    assert heard == [sent]


def test_what_cannot_be_read_is_left_to_the_engine():
    heard = []
    with capture_logs() as lines:
        listen = with_transaction_logging(OrgId("ada"), lambda peer, message: heard.append(message))
        spoilt = encode(Transactions((b"no transaction",)), PeerMessage)

        listen(OrgId("cyd"), spoilt)

    assert (lines, heard) == ([], [spoilt])


def test_calls_about_no_job_have_no_subject():
    assert subject("sharing", "register", b"spoilt") == {}
    assert subject("unknown", "call", b"") == {}
