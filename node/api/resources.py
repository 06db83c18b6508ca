"""Compute offers and leases between members."""

import asyncio
import re
import tomllib
from collections.abc import Mapping, Sequence
from contextlib import suppress
from dataclasses import astuple, replace
from pathlib import Path
from typing import Annotated

from pydantic import BaseModel, ConfigDict, Field, ValidationError

from node.api.arguments import check_reason, parse_org, require_none
from node.api.compute.lease_reasons import LEASE_REFUSALS
from node.api.compute.machines import require_sandbox_for_others
from node.api.compute.offer_text import offer_question
from node.api.errors import InvalidArgument
from node.api.session import Question, Session
from node.api.shapes import Lease, Lending
from node.app.authoring.files.checks.compute import lease_problems, length_problems, offer_problems
from node.app.text.units import duration_ms, rate_mbit_s, size_mb
from node.base.config_files import parse_toml, read_config_text
from node.base.errors import describe_errors
from node.base.file_limits import OversizedError
from node.base.findings.acceptance import accepting, require_accepted
from node.base.messages import Message, recognize
from node.edge.rpc import OperatorError, Outcome, topics
from node.edge.rpc.calls import Calls
from node.ledger.contracts.resources import (
    BANDWIDTH_MBIT_S_MIN,
    Amount,
    Apply,
    ApplyBandwidth,
    Bandwidth,
    Offer,
    OfferTerms,
    Release,
    Renew,
)

POLL_S = 0.5
RESPONSE_S_MAX = 5.0
"""The longest that a provider with free capacity takes to respond."""
MEMORY_MB_PER_CORE = 1_000
"""The default memory requirement of a task item."""
OFFLINE = "is not connected"
EMPTY_OFFER = Offer(Amount(), Amount(), 0)
_HOURS = "^([01][0-9]|2[0-3]):[0-5][0-9]-([01][0-9]|2[0-3]):[0-5][0-9]$"
_ABOVE_OFFER = Message.of("A limit for one lease or member cannot exceed the whole offer.")
_NEGATIVE = Message.of("the numbers of cores and GPUs cannot be negative")


class AmountSpec(BaseModel):
    """An amount in an offer or a lease."""

    model_config = ConfigDict(frozen=True, extra="forbid")

    cpu: Annotated[int, Field(ge=0)] = 0
    """Cores. If 0, one for each GPU."""
    memory: str = ""
    """Memory, such as `16 GB`. Default: 1 GB for each core."""
    gpu: Annotated[int, Field(ge=0)] = 0
    """GPUs."""
    storage: str = "0 MB"
    """Space for replicas of data sets."""
    bandwidth: str = ""
    """The limit for other members' traffic, such as `100 Mbit/s`. Leases can reserve parts of it. Default: no limit."""

    @property
    def amount(self) -> Amount:
        """The amount in ledger units. Every item needs a core and memory, so both get defaults."""
        cpu = self.cpu or self.gpu
        memory_mb = size_mb(self.memory) if self.memory else cpu * MEMORY_MB_PER_CORE
        return Amount(cpu, memory_mb, self.gpu, size_mb(self.storage))


class MemberLimit(BaseModel):
    """The most that one member may hold in all its leases together. An omitted amount defaults to the offer's."""

    model_config = ConfigDict(frozen=True, extra="forbid")

    cpu: Annotated[int, Field(ge=0)] | None = None
    """Cores."""
    memory: str | None = None
    """Memory, such as `16 GB`. Default: the same share of the offer's memory as `cpu` is of its cores."""
    gpu: Annotated[int, Field(ge=0)] | None = None
    """GPUs."""
    storage: str | None = None
    """Space for replicas of data sets."""

    def within(self, total: Amount) -> Amount:
        """The limit in ledger units, for an offer of this total."""
        cpu = total.cpu if self.cpu is None else self.cpu
        memory_mb = total.memory_mb
        if self.memory is not None:
            memory_mb = size_mb(self.memory)
        elif cpu < total.cpu:
            # A member that held all the memory would make the other cores useless.
            memory_mb = total.memory_mb * cpu // total.cpu
        return Amount(
            cpu,
            memory_mb,
            total.gpu if self.gpu is None else self.gpu,
            total.storage_mb if self.storage is None else size_mb(self.storage),
        )


class OfferFile(AmountSpec):
    """The TOML file that `lepton resource offer` reads. Unknown fields are errors.

    The amounts are the total that you lend to all other members. See docs/lending.md#lend-your-machines.
    """

    orgs: Annotated[list[str], Field(alias="for")] = []
    """The members that may lease it, such as `["north", "west"]`. Default: all."""
    hours: Annotated[str, Field(pattern=_HOURS)] = "00:00-00:00"
    """A time window in UTC, such as `18:00-06:00`. No new work starts outside it. Default: the whole day."""
    lease: AmountSpec | None = None
    """The limit for a single lease. Defaults to the whole offer."""
    per_member: MemberLimit | None = None
    """The limit for all leases of one member together. Default: one member may lease the whole offer."""
    longest: str = "1 d"
    """The maximum duration of a lease."""


class Resources:
    """Compute offers and leases. Methods identify a lease by its id or a unique prefix.

    Example::

        lease = await member.resources.lease("2h", cpu=4, memory="16GB")
        await member.resources.release(lease["id"])
    """

    def __init__(self, session: Session) -> None:
        self._session = session

    async def get(self, *, measure: bool = False) -> Lending:
        """Return the offers and their free capacity, the active and pending leases, and the members' accounts.

        With `measure`, this member's leases have `in_use`. Asking their providers takes up to four seconds.
        """
        lending = await self._session.client.query(topics.RESOURCES, org=self._session.settings.org)
        holds_lease = any(lease["holder"] == self._session.settings.org for lease in lending["leases"])
        loads = await self._session.client.call(Calls.lease_loads) if measure and holds_lease else {}
        connected = {peer["org"] for peer in (await self._session.client.status())["peers"] if peer["connected"]}
        online = {*connected, self._session.settings.org}
        # The ledger keeps the offer of a member that is offline, and the leases that it cannot release.
        for offer in lending["offers"]:
            if offer["org"] not in online and offer["why_not"] and offer["is_possible"]:
                offer["why_not"] = OFFLINE
        for application in lending["waiting"]:
            application["why_not"].update({org: OFFLINE for org in application["possible"] if org not in online})
        return {
            "offers": [{**offer, "stale": offer["org"] not in online} for offer in lending["offers"]],
            "leases": [{**lease, "in_use": loads.get(lease["id"])} for lease in lending["leases"]],
            "waiting": lending["waiting"],
            "accounts": lending["accounts"],
        }

    async def offer(self, file: Path | str | None, *, bandwidth: str = "", accept: Sequence[str] = ()) -> Outcome:
        """Replace this member's offer with a TOML file's, or withdraw it with None. Raises `InvalidArgument`.

        `bandwidth`, such as `100 Mbit/s`, overrides the file's. If the daemon has no sandbox, `accept` must
        have `offer-without-sandbox`. See docs/findings.md.
        """
        terms = OfferTerms(EMPTY_OFFER) if file is None else _read_offer(Path(file), bandwidth)
        with accepting(accept):
            if terms.offer.total.cpu:
                await require_sandbox(self._session)
            return await self._session.submit("resources", *terms.call())

    async def offer_machine(
        self,
        cpu: int,
        *,
        memory: str = "",
        gpu: int = 0,
        storage: str = "0 MB",
        bandwidth: str = "",
        orgs: Sequence[str] = (),
        hours: str = "00:00-00:00",
        longest: str = "1 d",
        per_lease: Sequence[str] = (),
        per_member: Sequence[str] = (),
    ) -> Outcome:
        """Like `offer`, but without a file, and after confirmation. See docs/lending.md.

        Args:
            cpu: The number of cores to lend to all other members together.
            memory: The memory, such as `16 GB`. Defaults to 1 GB per core.
            gpu: The number of GPUs.
            storage: The space for replicas of data sets.
            bandwidth: The limit for other members' traffic, such as `100 Mbit/s`. Defaults to none.
            orgs: The members that may use it. Defaults to all.
            hours: The daily time window in UTC, such as `18:00-06:00`.
            longest: The maximum duration of a lease.
            per_lease: Limits for a single lease, such as `cpu=2` or `memory=8 GB`. The others are `gpu`, `storage`
                and `bandwidth`. Memory defaults to the cores' share of it, and the others to the whole offer.
            per_member: Limits for all leases of one member together, likewise, but without `bandwidth`.

        Raises:
            InvalidArgument: A value is invalid, or the offer has cores and this machine has no sandbox.
        """
        if min(cpu, gpu) < 0:
            raise InvalidArgument(_NEGATIVE)
        if not re.fullmatch(_HOURS, hours):
            raise InvalidArgument(Message.of("write the hours as in 18:00-06:00, not as {hours!r}", hours=hours))
        amounts = {"cpu": cpu, "memory": memory, "gpu": gpu, "storage": storage, "bandwidth": bandwidth}
        await self._session.require_members(orgs)
        spec = OfferFile.model_validate({**amounts, "for": list(orgs), "hours": hours, "longest": longest})
        if spec.amount == Amount():
            raise InvalidArgument(Message.of("offer at least one core, or some storage"))
        terms = _with_limits(_offer_terms(spec), per_lease, per_member)
        require_none(offer_problems(terms.offer, None, terms.per_member))
        if terms.offer.total.cpu:
            await require_sandbox_for_others(self._session)
        has_offer = any(offer["org"] == self._session.settings.org for offer in (await self.get())["offers"])
        self._session.confirm(offer_question(self._session.settings.org, terms, hours, replaces=has_offer))
        return await self._session.submit("resources", *terms.call())

    async def withdraw(self) -> Outcome:
        """Withdraw this member's offer, after confirmation. Running items and active leases continue."""
        words = Message.of("Withdraw the offer of {org}?", org=self._session.settings.org)
        note = Message.of("Running items finish, and active leases run until they expire.")
        self._session.confirm(Question(words=words, notes=(note,)))
        return await self.offer(None)

    async def lease(
        self,
        length: str,
        *,
        cpu: int = 0,
        gpu: int = 0,
        memory: str = "",
        storage: str = "0MB",
        bandwidth: str = "",
        wait: str = "",
    ) -> Lease:
        """Lease capacity from another member. This member's tasks use it automatically.

        Args:
            length: The duration, such as `2h`.
            cpu: The number of cores. Defaults to one per GPU.
            gpu: The number of GPUs.
            memory: The memory, such as `16GB`. Defaults to 1 GB per core.
            storage: The disk space, such as `100GB`.
            bandwidth: The rate to reserve for inputs, results and replicas, such as `100Mbit`. It is also their limit.
            wait: How long to wait for free capacity, such as `30m`.

        Raises:
            InvalidArgument: An amount or duration is out of range, or no provider grants the lease in time.
        """
        wait_ms = duration_ms(wait) if wait else 0
        if min(cpu, gpu) < 0:
            raise InvalidArgument(_NEGATIVE)
        application = Apply(
            AmountSpec(cpu=cpu, memory=memory, gpu=gpu, storage=storage).amount, duration_ms(length), wait_ms or 60_000
        )
        if bandwidth and application.amount == Amount():
            raise InvalidArgument("bandwidth is leased together with cores or storage; add --cpu or --storage")
        require_none(lease_problems(application))
        if not bandwidth:
            applied = await self._session.submit("resources", "apply", application)
        else:
            call = ApplyBandwidth(application, _bandwidth_mbit_s(bandwidth))
            applied = await self._session.submit("resources", "apply-with-bandwidth", call)
        return await self._wait_for_lease(applied.id, wait_ms / 1000)

    async def renew(self, lease: str, length: str) -> Outcome:
        """Extend a lease to end `length` from now, such as `2h`."""
        length_ms = duration_ms(length)
        require_none(length_problems(length_ms))
        id_ = await self._session.find("lease", lease)
        lending = await self._session.client.query(topics.RESOURCES, org=self._session.settings.org)
        if any(application["id"] == id_.hex() for application in lending["waiting"]):
            raise InvalidArgument(f"lease {id_.hex()[:12]} has not been granted yet, so it cannot be renewed")
        return await self._session.submit("resources", "renew", Renew(id_, length_ms))

    async def release(self, lease: str, why: str = "") -> Outcome:
        """End a lease as its holder or its provider. All members can read `why`."""
        check_reason(why)
        id_ = await self._session.find("lease", lease)
        return await self._session.submit("resources", "release", Release(id_, why))

    async def _wait_for_lease(self, id_: str, wait_s: float) -> Lease:
        """Wait for an application to be granted. Raises `InvalidArgument` on timeout."""
        until_s = asyncio.get_running_loop().time() + max(wait_s, RESPONSE_S_MAX)
        why_not: dict[str, str | None] = {}
        is_possible = True
        while True:
            lending = await self.get()
            if lease := next((entry for entry in lending["leases"] if entry["id"] == id_), None):
                return lease
            waiting = next((entry for entry in lending["waiting"] if entry["id"] == id_), None)
            if waiting is None:
                # The application expired or was withdrawn.
                break
            why_not = waiting["why_not"]
            if wait_s and is_possible and not waiting["possible"]:
                note = f"Waiting for a new offer, because no current one allows this:{_reasons(why_not)}"
                # Each note is printed as a single line.
                for line in note.splitlines():
                    self._session.say(line)
            is_possible = bool(waiting["possible"])
            if asyncio.get_running_loop().time() >= until_s or (not wait_s and all(why_not.values())):
                await self.release(id_, "nobody has room")
                break
            await asyncio.sleep(POLL_S)
        if not is_possible:
            advice = Message.of("\nAsk a member to offer enough with: {lepton resource offer elsewhere}")
            if why_not:
                advice = Message.of(
                    "\nAsk for less, or ask a member to offer enough with: {lepton resource offer elsewhere}"
                )
        else:
            advice = "" if wait_s else Message.of("\nTo wait for it, add --wait 2h")
        raise InvalidArgument(
            Message.of("no member can grant this lease now:{reasons}{advice}", reasons=_reasons(why_not), advice=advice)
        )


async def require_sandbox(session: Session) -> None:
    """Raise `FindingError` if the daemon has no sandbox, unless the lender accepts that."""
    failure = None
    with suppress(OperatorError):
        failure = await session.client.sandbox_failure()
    if failure is None:
        return
    finding = Message.finding(
        "offer-without-sandbox",
        "this machine has no sandbox ({reason}), so built-in tasks would parse other members' files in a process "
        "that can read your keys. To prevent that, {fix}",
        reason=failure["reason"],
        fix=failure["fix"],
    )
    require_accepted([finding])


def _reasons(why_not: dict[str, str | None]) -> str:
    lines = []
    for org, why in why_not.items():
        reason = recognize(why, LEASE_REFUSALS) if why else Message.of("has capacity but did not respond")
        lines.append(Message(f"\n  {org}: ", reason))
    return Message(*lines) or Message(" ", Message.of("there are no offers"))


def _read_offer(path: Path, bandwidth: str) -> OfferTerms:
    try:
        spec = OfferFile.model_validate(parse_toml(read_config_text(path)))
    except OSError as error:
        raise InvalidArgument(f"cannot read {path}: {error.strerror}") from error
    except OversizedError as error:
        raise InvalidArgument(f"{path} {error}") from error
    except (tomllib.TOMLDecodeError, UnicodeDecodeError) as error:
        raise InvalidArgument(f"{path} is not valid TOML in UTF-8: {error}") from error
    except ValidationError as error:
        raise InvalidArgument(f"{path} cannot be used: {describe_errors(error)}") from error
    spec = spec.model_copy(update={"bandwidth": bandwidth or spec.bandwidth})
    if spec.lease and spec.lease.bandwidth and not spec.bandwidth:
        raise InvalidArgument(f"{path} limits the bandwidth of a lease, so it also needs a total `bandwidth`")
    terms = _offer_terms(spec)
    rates = terms.bandwidth if spec.bandwidth else None
    require_none(f"{path}: {problem}" for problem in offer_problems(terms.offer, rates, terms.per_member))
    return terms


def _offer_terms(spec: OfferFile) -> OfferTerms:
    begin, _, end = spec.hours.partition("-")
    orgs = tuple(sorted(parse_org(org) for org in set(spec.orgs)))
    lease = spec.lease or spec
    offer = Offer(spec.amount, lease.amount, duration_ms(spec.longest), orgs, _minute(begin), _minute(end))
    rates = Bandwidth()
    if spec.bandwidth:
        rates = Bandwidth(_bandwidth_mbit_s(spec.bandwidth), _bandwidth_mbit_s(lease.bandwidth or spec.bandwidth))
    per_member = None if spec.per_member is None else spec.per_member.within(offer.total)
    return OfferTerms(offer, rates, per_member)


def _with_limits(terms: OfferTerms, per_lease: Sequence[str], per_member: Sequence[str]) -> OfferTerms:
    total, rates = terms.offer.total, terms.bandwidth
    lease_limits = _by_name(per_lease)
    if bandwidth := lease_limits.pop("bandwidth", ""):
        rates = replace(rates, lease_mbit_s_max=_bandwidth_mbit_s(bandwidth))
    if rates.lease_mbit_s_max > rates.total_mbit_s:
        raise InvalidArgument(_ABOVE_OFFER)
    offer = replace(terms.offer, most=_limit(lease_limits, total))
    return OfferTerms(offer, rates, _limit(_by_name(per_member), total) if per_member else None)


def _by_name(limits: Sequence[str]) -> dict[str, str]:
    return {name.strip(): value.strip() for name, _, value in (limit.partition("=") for limit in limits)}


def _limit(limits: Mapping[str, str], total: Amount) -> Amount:
    try:
        limit = MemberLimit.model_validate(limits).within(total)
    except ValidationError as error:
        raise InvalidArgument(Message.of("A limit is invalid: {errors}", errors=describe_errors(error))) from error
    if any(part > whole for part, whole in zip(astuple(limit), astuple(total), strict=True)):
        raise InvalidArgument(_ABOVE_OFFER)
    return limit


def _bandwidth_mbit_s(text: str) -> int:
    if (mbit_s := rate_mbit_s(text)) < BANDWIDTH_MBIT_S_MIN:
        raise InvalidArgument(
            Message.of(
                "the bandwidth must be at least {least} Mbit/s, not {text}", least=BANDWIDTH_MBIT_S_MIN, text=text
            )
        )
    return mbit_s


def _minute(clock: str) -> int:
    hours, _, minutes = clock.partition(":")
    return int(hours) * 60 + int(minutes)
