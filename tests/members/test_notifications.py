"""Notifications, through Apprise to a real SMTP server on loopback."""

import asyncio
import email
import email.policy
import socket
from contextlib import asynccontextmanager, suppress

import pytest
from aiosmtpd.smtp import SMTP

from node.app.folder.login import Login, publish
from node.app.folder.notification_settings import Notifications
from node.app.folder.settings import Settings
from node.base.codec import encode
from node.ledger.contracts.training import JobTerms, Withdraw
from node.testing.cluster import Cluster
from node.web.notifications import notifier
from tests.tools.proposals import encoded_proposal

# Apprise imports it.
pytestmark = pytest.mark.filterwarnings("ignore:'imghdr' is deprecated:DeprecationWarning")

SET_UP, WAITS = "Notifications are set up", "A training job waits for your decision"
URL = "https://lepton.north.example/lepton"


class Mailbox:
    def __init__(self):
        self.messages, self.is_refusing, self.refused, self.url = [], False, 0, ""

    async def handle_DATA(self, server, session, envelope):
        if self.is_refusing:
            self.refused += 1
            return "451 try again later"
        self.messages.append(email.message_from_bytes(envelope.content, policy=email.policy.default))
        return "250 OK"

    @property
    def titles(self):
        return [message["Subject"].removeprefix("Lepton at m1: ") for message in self.messages]

    def text(self, index):
        return self.messages[index].get_body(("plain",)).get_content().strip()


@pytest.fixture
async def mailbox():
    box = Mailbox()
    server = await asyncio.get_running_loop().create_server(lambda: SMTP(box, hostname="localhost"), "127.0.0.1", 0)
    box.url = f"mailto://127.0.0.1:{server.sockets[0].getsockname()[1]}?from=lepton@north.example&to=dpo@north.example"
    async with server:
        yield box


@pytest.fixture
async def cluster():
    async with Cluster(members=2, network="memory") as members:
        member = members["m1"]
        publish(member.folder, Login("http://127.0.0.1:7480", url=URL))
        async with member.serving():
            yield members


@asynccontextmanager
async def notifying(cluster, *urls, **options):
    member = cluster["m1"]
    settings = Settings(org="m1", listen=member.listen, notifications=Notifications(urls=urls, **options))
    service = notifier.Notifier(member.folder, settings, member.up.backend, check_s=0.02)
    running = asyncio.create_task(service.run())
    try:
        yield service
    finally:
        running.cancel()
        with suppress(asyncio.CancelledError):
            await running


async def propose(member, name="heart"):
    terms = JobTerms(name, "tests", ("m1", "m2"), 1, 2, b"{}")
    return (await member.submit("training", *encoded_proposal(terms))).receipt.transaction


def recorded(cluster, text):
    return any(text in file.read_text() for file in cluster["m1"].folder.notifications.glob("*.json"))


async def test_a_decision_gets_one_message_and_one_reminder_without_the_proposers_text(cluster, mailbox):
    async with notifying(cluster, mailbox.url, remind_hours=1e-5):
        job = await propose(cluster["m2"], "Sign in at evil.example")
        await cluster.until(lambda: recorded(cluster, "true"))
    # After a restart, the next message is about the next job.
    async with notifying(cluster, mailbox.url, remind_hours=1e-5):
        second = await propose(cluster["m2"])
        await cluster.until(lambda: len(mailbox.messages) == 5)

    assert mailbox.titles == [SET_UP, *[WAITS, f"{WAITS} (reminder)"] * 2]
    assert [mailbox.text(at) for at in range(1, 5)] == [f"{URL}/jobs/{id_.hex()}" for id_ in (job, job, second, second)]
    assert not any("evil" in message.as_string() for message in mailbox.messages)


async def test_a_job_that_ends_is_reported_but_earlier_ones_are_not(cluster, mailbox):
    async def propose_and_withdraw():
        job = await propose(cluster["m1"])
        await cluster["m1"].submit("training", "withdraw", encode(Withdraw(job)))
        return job.hex()

    await propose_and_withdraw()
    async with notifying(cluster, mailbox.url):
        await cluster.until(lambda: recorded(cluster, "job/"))
    job = await propose_and_withdraw()
    async with notifying(cluster, mailbox.url):
        await cluster.until(lambda: recorded(cluster, job))

    assert mailbox.titles == [SET_UP, f"Training job {job[:8]} has ended (withdrawn)"]


async def test_a_ledger_without_a_quorum_is_reported(cluster, mailbox):
    await cluster.kill("m2")
    async with notifying(cluster, mailbox.url, stall_minutes=0.001):
        await cluster.until(lambda: recorded(cluster, "stall/"))

    assert mailbox.titles == [SET_UP, "The ledger has stalled"]


async def test_many_proposals_share_a_message(cluster, mailbox):
    for _ in range(5):
        await propose(cluster["m2"])
    async with notifying(cluster, mailbox.url):
        await cluster.until(lambda: recorded(cluster, "decision/"))

    assert mailbox.titles == [SET_UP, "5 updates"]
    assert mailbox.text(1).splitlines() == [WAITS, f"{URL}/"]


async def test_a_refused_message_is_sent_again_and_other_destinations_delay_nothing(cluster, mailbox, caplog):
    mailbox.is_refusing = True
    with socket.create_server(("127.0.0.1", 0)) as silent:
        hanging = f"json://127.0.0.1:{silent.getsockname()[1]}/hunter2?rto=60"
        async with notifying(cluster, hanging, "nothing://user:hunter2@host", mailbox.url) as service:
            await propose(cluster["m2"])
            await cluster.until(lambda: len(service.status()["notification_errors"]) == 2)
            errors = sorted(service.status()["notification_errors"])
            mailbox.is_refusing = False
            await cluster.until(lambda: recorded(cluster, "decision/"))

    assert mailbox.titles == [SET_UP, WAITS]
    assert errors[0] == "entry 2 of urls: it is not a valid Apprise URL"
    assert errors[1].startswith("entry 3 of urls: the service was unreachable or refused the message")
    assert "hunter2" not in caplog.text


async def test_a_file_of_urls_must_be_private(cluster, mailbox):
    file = cluster["m1"].folder.root / "urls"
    file.write_text(f"\N{BYTE ORDER MARK}# The officer\r\n\r\n {mailbox.url} \r\n")
    file.chmod(0o644)
    async with notifying(cluster, urls_file="urls") as service:
        await cluster.until(lambda: service.status()["notification_errors"])
    file.chmod(0o600)
    async with notifying(cluster, urls_file="urls"):
        await cluster.until(lambda: recorded(cluster, "{}"))

    assert "chmod 600" in service.status()["notification_errors"][0]
    assert mailbox.titles == [SET_UP]
