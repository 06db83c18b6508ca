"""Data sets, requests, agreements and rules."""

from datetime import UTC, datetime, timedelta
from unittest.mock import patch

from node.ledger.contracts import access, agreements
from node.ledger.contracts.agreements import Operation, Scope, Terms
from tests.tools.crawl.history.network import (
    HOUR_MS,
    LENDER,
    OFFLINE,
    OWNER,
    PURPOSE,
    RECIPIENT,
    SUSPENDED,
    WHY,
    table,
)
from tests.tools.sharing import fetched

PATIENTS, VISITS, RULED = (f"{OWNER}/{name}" for name in ("patients", "visits", "ruled"))
RULE = """
name = "{name}"
data = ["{data}"]

[[rule]]
when = "counts.granted >= 9"
then = "error"
words = "次数过多"

[[rule]]
when = "counts.granted >= 2"
then = "refuse"
words = "已达上限"

[[rule]]
when = "counts.granted >= 1"
then = "ask"

[otherwise]
then = "allow"
"""


def next_year():
    return (datetime.now(UTC) + timedelta(days=365)).date().isoformat()


async def add_data(network):
    for org in (OWNER, RECIPIENT, LENDER, OFFLINE):
        # Few rows, because a linkage takes long for each.
        await _add(network, org, "patients", network.file("patients.csv", table(org, range(20))))
    for name in ("visits", "ruled", "spare"):
        await _add(network, OWNER, name, _visits(network, name, range(20)))


async def begin_short_access(network):
    """A grant whose agreement will expire, and one whose recipient will be suspended."""
    expires_ms = network.now_ms() + HOUR_MS
    terms = Terms("短期协议", (OWNER, LENDER), (VISITS,), (PURPOSE,), (Operation.TRAIN,), expires_ms, "", Scope())
    agreement = await network.do(network.submit(LENDER, agreements.NAME, "draft", terms))
    await network.do(network.submit(OWNER, agreements.NAME, "sign", agreements.Sign(agreement)))
    ask = access.Ask(VISITS, PURPOSE, Operation.TRAIN, agreement, "")
    request = await network.do(network.submit(LENDER, access.NAME, "request", ask))
    await network.do(network.submit(OWNER, access.NAME, "grant", access.Grant(request)))
    await _granted(network, SUSPENDED, PATIENTS, "train")


async def decide_requests(network):
    owner, recipient = network[OWNER], network[RECIPIENT]
    await _asked(network, RECIPIENT, PATIENTS, "train")
    await _asked(network, OWNER, f"{RECIPIENT}/patients", "train")
    await network.do(owner.requests.refuse(await _asked(network, LENDER, PATIENTS, "download"), WHY))
    await network.do(recipient.requests.cancel(await _asked(network, RECIPIENT, VISITS, "statistics")))

    revoked = await _granted(network, RECIPIENT, VISITS, "download")
    await _fetch(network, VISITS)
    await network.do(owner.requests.revoke(revoked, WHY))
    await _granted(network, RECIPIENT, PATIENTS, "download")
    await _fetch(network, PATIENTS)
    await network.do(owner.sharing.authorize("spare", OFFLINE, accept=["purpose-differs"]))

    # The owner's journal lacks this grant, as after a restore.
    unconfirmed = await _asked(network, OFFLINE, PATIENTS, "train")
    with patch.object(network.cluster[OWNER].up.submitter, "_record"):
        await network.do(network.submit(OWNER, access.NAME, "grant", access.Grant(bytes.fromhex(unconfirmed))))


async def draft_agreements(network):
    async def drafted(title):
        terms = {"data": [f"{OWNER}/spare"], "purposes": [PURPOSE], "operations": ["train"], "until": next_year()}
        terms["conditions"] = "仅限研究"
        draft = network[RECIPIENT].agreements.draft(title, parties=[OWNER], recipients=[RECIPIENT], **terms)
        return (await network.do(draft)).id

    await drafted("待签协议")
    await network.do(network[OWNER].agreements.withdraw(await drafted("撤回的协议"), WHY))
    await network.do(network[OWNER].agreements.sign(await drafted("生效的协议"), grant=True))


async def deploy_rules(network):
    """The owner's rule has a superseded, an active and a scheduled version. The lender has stopped its rule."""
    contracts = network[OWNER].contracts
    rule = RULE.format(name="limited", data="ruled")
    await network.do(contracts.deploy(network.file("rule.toml", rule)))
    await network.do(contracts.upgrade(network.file("rule.toml", rule.replace(">= 9", ">= 8"))))
    await network.do(contracts.upgrade(network.file("rule.toml", rule), from_height=100_000))
    await _asked(network, RECIPIENT, RULED, "train")
    await _asked(network, RECIPIENT, RULED, "download")

    lender = network[LENDER]
    await network.do(lender.contracts.deploy(network.file("rule.toml", RULE.format(name="closed", data="patients"))))
    (permit,) = [one["id"] for one in await lender.permits.list() if one["kind"] == "rule"]
    await network.do(lender.permits.stop(permit, why=WHY))


async def derive_data(network):
    """A join, a second version, and an opt-out. That slows every use of data, so the recipient has it, and last."""
    data = network[RECIPIENT].data
    for name in ("visits", "wards"):
        await _add(network, RECIPIENT, name, _visits(network, name, range(100, 130)))
    await network.do(data.join("visits", "wards", on="visit", name="joined"))
    await network.do(data.exclude("visits", column="visit", ids=["V00103"]))
    await _add(network, RECIPIENT, "patients", network.file("more.csv", table(RECIPIENT, range(24))))


def _visits(network, name, persons):
    rows = "".join(f"V{person:05},{person % 3}\n" for person in persons)
    return network.file(f"{name}.csv", f"visit,{name}\n{rows}")


async def _add(network, org, name, file):
    await network.do(network[org].data.add(file, name, label="病历", purpose=PURPOSE))


async def _asked(network, org, data, operation, **options):
    ask = network[org].requests.ask(data, purpose=PURPOSE, operation=operation, words="请批准", **options)
    return (await network.do(ask)).id


async def _granted(network, org, data, operation, **options):
    request = await _asked(network, org, data, operation, **options)
    await network.do(network[data.partition("/")[0]].requests.grant(request))
    return request


async def grant_compute(network, org, data):
    await _granted(network, org, data, "compute")


async def _fetch(network, data):
    download = await network.do(fetched(network.cluster[RECIPIENT], data))
    assert download["state"] == "here", download
