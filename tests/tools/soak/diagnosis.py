"""Compares what `lepton status` and `lepton doctor` tell an operator with what was done to the network."""

import asyncio
import json
import re
from collections.abc import Iterator, Sequence
from dataclasses import dataclass, field

from node.base.types import OrgId
from tests.tools.soak.machines import Machines

NOTICES_S_MAX = 180.0
"""A silent link is noticed after 10 s, a hung write after 30 s, and a peer's clock that falls behind within 120 s."""
AGAIN_S = 3.0
HUNG = "a write to the disk has not finished"
SILENT = re.compile("is not responding|did not respond in time")
NETWORK_CAUSE = re.compile("It is online|cut off|network is split|able to reach the other")


@dataclass(slots=True)
class Truth:
    """The faults that are in force."""

    down: set[OrgId] = field(default_factory=set)
    paused: set[OrgId] = field(default_factory=set)
    hung: set[OrgId] = field(default_factory=set)
    stepped: set[OrgId] = field(default_factory=set)
    """The members whose clock is wrong."""
    cut: set[frozenset[OrgId]] = field(default_factory=set)

    def answers(self, org: OrgId) -> bool:
        """Whether the member's daemon runs."""
        return org not in self.down | self.paused

    def linked(self, org: OrgId, orgs: Sequence[OrgId]) -> set[OrgId]:
        """The members that this one can reach directly."""
        return {peer for peer in orgs if peer != org and self.answers(peer) and {org, peer} not in self.cut}

    def unable(self, orgs: Sequence[OrgId]) -> set[OrgId]:
        """The members that cannot get a transaction into the ledger."""
        cut_off = {org for org in orgs if not self.linked(org, orgs)}
        return self.down | self.paused | self.hung | self.stepped | cut_off


@dataclass(frozen=True, slots=True)
class Told:
    """What one operator reads."""

    status: str
    findings: list[dict[str, str]]
    """The doctor's, without those that say that all is well."""

    def doctor(self, area: str) -> list[str]:
        """Each finding of the area with its advice."""
        return [f"{found['says']}: {found['advice']}" for found in self.findings if found["area"] == area]


async def diagnose(cluster: Machines, truth: Truth, org: OrgId) -> list[str]:
    """Ask at the member until both commands name the true causes. Returns what is still wrong after `NOTICES_S_MAX`."""
    loop = asyncio.get_running_loop()
    deadline = loop.time() + NOTICES_S_MAX
    while True:
        told = await _ask(cluster, org)
        wrong = [f"at {org}, {error}" for error in misdiagnoses(org, cluster.orgs, truth, told)]
        if not wrong or loop.time() > deadline:
            with (cluster.root / "diagnoses.log").open("a") as log:
                print(f"=== {org}: {truth}", *wrong, told.status, *told.findings, sep="\n", file=log)
            return wrong
        await asyncio.sleep(AGAIN_S)


async def _ask(cluster: Machines, org: OrgId) -> Told:
    status, doctor = await asyncio.gather(cluster.lepton(org, "status"), cluster.lepton(org, "doctor", "--json"))
    findings = [finding for finding in json.loads(doctor.out)["findings"] if finding["severity"] != "ok"]
    return Told(status.out + status.err, findings)


def misdiagnoses(org: OrgId, orgs: Sequence[OrgId], truth: Truth, told: Told) -> Iterator[str]:
    """Each cause that the member's operator is not told, or is told although it is not there."""
    yield from _agree("a stopped daemon", "doctor", org in truth.down, _has(told.doctor("daemon"), "not running"))
    yield from _agree("a frozen daemon", "doctor", org in truth.paused, _has(told.doctor("daemon"), "not responding"))
    yield from _agree("a silent daemon", "status", not truth.answers(org), bool(SILENT.search(told.status)))
    if not truth.answers(org):
        return
    linked = truth.linked(org, orgs)
    yield from _agree("its hung disk", "status", org in truth.hung, HUNG in told.status)
    yield from _agree("its hung disk", "doctor", org in truth.hung, _has(told.doctor("progress"), HUNG))
    for peer in sorted(linked & truth.hung):
        yield from _agree(f"the stuck member {peer}", "doctor", True, _has(told.doctor("quorum"), peer))
    yield from _links(org, orgs, truth, told)
    yield from _clocks(org, linked, truth, told)


def _links(org: OrgId, orgs: Sequence[OrgId], truth: Truth, told: Told) -> Iterator[str]:
    linked = truth.linked(org, orgs)
    lacks_quorum = 3 * (len(linked) + 1) <= 2 * len(orgs)
    yield from _agree("a missing link", "status", len(linked) + 1 < len(orgs), "Not connected to" in told.status)
    yield from _agree("a lack of quorum", "status", lacks_quorum, "No quorum" in told.status)
    yield from _agree("a lack of quorum", "doctor", lacks_quorum, _has(told.doctor("quorum"), "required; missing"))
    for peer in sorted(set(orgs) - {org}):
        finding = "".join(text for text in told.doctor("links") if text.startswith(f"{peer} is not connected"))
        yield from _agree(f"a missing link to {peer}", "doctor", peer not in linked, bool(finding))
        if finding and truth.answers(peer) and not NETWORK_CAUSE.search(finding):
            yield f"doctor blames the running daemon of {peer}"
        if "It is online" in finding and not truth.answers(peer):
            yield f"doctor calls {peer} online"


def _clocks(org: OrgId, linked: set[OrgId], truth: Truth, told: Told) -> Iterator[str]:
    is_near = bool({org, *linked} & truth.stepped)
    findings = told.doctor("clocks")
    yield from _agree("a wrong clock", "status", is_near, "(clocks)" in told.status)
    yield from _agree("a wrong clock", "doctor", is_near, bool(findings))
    if org in truth.stepped:
        yield from _agree("its own clock", "doctor", True, _has(findings, "this machine's clock"))
    for peer in sorted(linked & truth.stepped):
        yield from _agree(f"the clock of {peer}", "doctor", True, _has(findings, f"of {peer}"))


def _agree(cause: str, command: str, is_true: bool, is_named: bool) -> Iterator[str]:
    if is_true and not is_named:
        yield f"{command} does not name {cause}"
    if is_named and not is_true:
        yield f"{command} reports {cause} that is not there"


def _has(texts: Sequence[str], words: str) -> bool:
    return any(words in text for text in texts)
