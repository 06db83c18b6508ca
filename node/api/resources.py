"""Machines that members lend to each other: offers and leases."""

import asyncio
import tomllib
from pathlib import Path
from typing import Annotated, cast

from pydantic import BaseModel, ConfigDict, Field, ValidationError

from node.api.arguments import parse_org
from node.api.errors import InvalidArgument
from node.api.session import Session
from node.api.shapes import Lease, Lending
from node.app.common.units import duration_ms, size_mb
from node.base.errors import describe_errors
from node.ledger.contracts.resources import Amount, Apply, Offer, Release, Renew
from node.operator import Outcome

LOOK_S = 0.5
ANSWER_S = 5.0
"""How long a provider with room takes at most."""
MEMORY_MB_PER_CORE = 1_000
"""What an item of a task needs by default."""
NOTHING = Offer(Amount(), Amount(), 0)


class AmountSpec(BaseModel):
    """An amount in an offer or a lease."""

    model_config = ConfigDict(frozen=True, extra="forbid")

    cpu: Annotated[int, Field(ge=0)] = 0
    memory: str = ""
    gpu: Annotated[int, Field(ge=0)] = 0
    storage: str = "0 MB"

    @property
    def amount(self) -> Amount:
        """In the ledger's units. No item runs without a core and memory, so these come along where none are named."""
        cpu = self.cpu or self.gpu
        memory_mb = size_mb(self.memory) if self.memory else cpu * MEMORY_MB_PER_CORE
        return Amount(cpu, memory_mb, self.gpu, size_mb(self.storage))


class OfferFile(AmountSpec):
    """The fields of an offer file."""

    orgs: Annotated[list[str], Field(alias="for")] = []
    hours: Annotated[str, Field(pattern="^([01][0-9]|2[0-3]):[0-5][0-9]-([01][0-9]|2[0-3]):[0-5][0-9]$")] = (
        "00:00-00:00"
    )
    """In UTC."""
    lease: AmountSpec | None = None
    """The most for one lease. Default: all."""
    longest: str = "1 d"


class Resources:
    """What members lend and use. A lease is named by its id, or by the first digits of it."""

    def __init__(self, session: Session) -> None:
        self._session = session

    async def get(self) -> Lending:
        """The offers with what of them is free, the leases, the applications that wait, and the members' accounts."""
        found = await self._session.client.read("resources", org=self._session.settings.org)
        linked = {peer["org"] for peer in (await self._session.client.status())["peers"] if peer["connected"]}
        for offer in found["offers"]:
            # The ledger keeps the offer of a member that is down.
            offer["stale"] = offer["org"] not in {*linked, self._session.settings.org}
        return cast(Lending, found)

    async def offer(self, file: Path | str | None) -> Outcome:
        """Lend what a file (TOML) says, instead of what was offered before; None lends nothing any more."""
        return await self._session.submit("resources", "offer", NOTHING if file is None else _read_offer(Path(file)))

    async def lease(
        self, length: str, *, cpu: int = 0, gpu: int = 0, memory: str = "", storage: str = "0MB", wait: str = ""
    ) -> Lease:
        """Lease a part of another member's machines for a `length` as 2h. Own tasks use it by themselves.

        `memory` and `storage` are amounts as 16GB. Waits for so long as `wait` says until somebody has room.
        """
        wait_ms = duration_ms(wait) if wait else 0
        if min(cpu, gpu) < 0:
            raise InvalidArgument("the numbers of cores and GPUs cannot be negative")
        asked = Apply(
            AmountSpec(cpu=cpu, memory=memory, gpu=gpu, storage=storage).amount, duration_ms(length), wait_ms or 60_000
        )
        applied = await self._session.submit("resources", "apply", asked)
        return await self._lent(applied.id, wait_ms / 1000)

    async def renew(self, lease: str, length: str) -> Outcome:
        """Keep a lease for so long from now, as 2h."""
        id_ = await self._session.find("lease", lease)
        return await self._session.submit("resources", "renew", Renew(id_, duration_ms(length)))

    async def release(self, lease: str, why: str = "") -> Outcome:
        """Give a lease back, or take back what this member lent. The others can read `why`."""
        id_ = await self._session.find("lease", lease)
        return await self._session.submit("resources", "release", Release(id_, why))

    async def _lent(self, id_: str, wait_s: float) -> Lease:
        """Wait until an application has become a lease. Raises `InvalidArgument` if nobody lends in time."""
        until_s = asyncio.get_running_loop().time() + max(wait_s, ANSWER_S)
        why_not: dict[str, str | None] = {}
        while True:
            found = await self.get()
            if lease := next((one for one in found["leases"] if one["id"] == id_), None):
                return lease
            waiting = next((one for one in found["waiting"] if one["id"] == id_), None)
            if waiting is None:
                # Its time on the ledger has run out, or somebody took it back.
                break
            why_not = waiting["why_not"]
            if asyncio.get_running_loop().time() >= until_s or (not wait_s and all(why_not.values())):
                await self.release(id_, "nobody has room")
                break
            await asyncio.sleep(LOOK_S)
        whys = "".join(f"\n  {org}: {why or 'has room, and did not answer'}" for org, why in why_not.items())
        raise InvalidArgument(f"nobody lends this now:{whys or ' there are no offers'}\nTo wait for it, add --wait 2h")


def _read_offer(path: Path) -> Offer:
    try:
        found = OfferFile.model_validate(tomllib.loads(path.read_text("utf-8-sig")))
    except OSError as error:
        raise InvalidArgument(f"cannot read {path}: {error.strerror}") from error
    except (tomllib.TOMLDecodeError, UnicodeDecodeError) as error:
        raise InvalidArgument(f"{path} is not valid TOML in UTF-8: {error}") from error
    except ValidationError as error:
        raise InvalidArgument(f"{path} cannot be used: {describe_errors(error)}") from error
    begin, _, end = found.hours.partition("-")
    orgs = tuple(sorted(parse_org(org) for org in set(found.orgs)))
    most = found.amount if found.lease is None else found.lease.amount
    return Offer(found.amount, most, duration_ms(found.longest), orgs, _minute(begin), _minute(end))


def _minute(clock: str) -> int:
    hours, _, minutes = clock.partition(":")
    return int(hours) * 60 + int(minutes)
