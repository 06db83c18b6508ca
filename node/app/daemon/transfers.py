"""Handles operator calls that fetch other members' data sets or restore this member's from replicas."""

import asyncio
from collections.abc import AsyncGenerator, Awaitable, Callable
from typing import Any, cast

from node.app.consent.datasets.fetch_versions import known_versions, latest_covered
from node.app.consent.datasets.fetched import end_of, grants_for_data, is_retired_by_owner, own_requests
from node.app.consent.entries.agreement_limit import AgreementLimit
from node.app.consent.entries.shown import Shown
from node.app.folder.settings import Folder
from node.app.text.timestamps import now_ms
from node.base.codec import encode
from node.base.messages import Message
from node.base.ports import StateReader
from node.base.types import Digest, OrgId, data_owner
from node.core.permits import Journal, Refusal
from node.edge.rpc import OperatorRefusal, Outcome, data_shapes
from node.edge.vault import Download, VaultError, redact
from node.engine.transfer import DownloadTarget, NoCopy, TransferEngine, describe_target
from node.ledger.contracts import access, sharing
from node.ledger.contracts.access import Basis, Fetch, State
from node.ledger.contracts.access.validation import all_agreements
from node.ledger.contracts.agreements import Operation, why_not_in_force
from node.ledger.contracts.contract import view

FETCH_WAIT_S = 60.0
REPORT_EVERY_S = 0.2
"""The interval between progress reports while a data set is restored."""

Submit = Callable[[str, str, bytes, float | None], Awaitable[Outcome]]
"""Called with (contract, method, payload, wait_s), like `OperatorBackend.submit`."""


class Transfers:
    """Starts transfers for one member's operator."""

    def __init__(self, org: OrgId, folder: Folder, state: StateReader, engine: TransferEngine, submit: Submit) -> None:
        self._org = org
        self._folder = folder
        self._state = state
        self._engine = engine
        self._submit = submit

    async def arrivals(self) -> list[data_shapes.Arrival]:
        """Completed, running and stopped downloads."""
        # The engine's layer cannot import the shapes.
        downloads = cast("list[data_shapes.Arrival]", await self._engine.arrivals())
        for download in downloads:
            grant = Digest(bytes.fromhex(download["basis"]))
            is_uncovered = Refusal.OTHER_VERSION.value in download["why"]
            if (download["state"] == "here" or is_uncovered) and end_of(self._state, grant, now_ms(self._state)):
                download["why"] = Message.of("its grant has ended")
            elif is_uncovered:
                download["why"] += self._alternative(download["data"], download["version"], grant)
            elif Refusal.DATA_RETIRED.value in download["why"]:
                download["why"] += self._successor(download["data"], download["version"])
        return downloads

    async def fetch(self, data: str, basis: bytes, version: int) -> data_shapes.Arrival:
        """Start fetching a data set, or return the state of an existing fetch. Raises `OperatorRefusal`.

        A completed fetch is repeated if `basis` is another grant's id, which may permit more, or if its own grant has
        ended. No chunk is downloaded twice.
        """
        if data_owner(data) in (None, self._org):
            raise OperatorRefusal(f"{data!r} is not a data set of another member: write it as OWNER/NAME")
        newest = sharing.data_set(view(self._state, sharing.NAME), data)
        if newest is None:
            raise OperatorRefusal(
                Message.of("the ledger has no data set {data}; to list them: {lepton data list}", data=data)
            )
        number = version or self._newest_covered(data, basis, newest.number)
        if self._is_retired(data, number):
            raise OperatorRefusal(
                f"cannot fetch version {number} of {data}: {Refusal.DATA_RETIRED.value}{self._successor(data, number)}"
            )
        for download in await self.arrivals():
            has_new_basis = download["state"] == "here" and basis.hex() not in ("", download["basis"])
            if (download["data"], download["version"]) == (data, number) and not download["why"] and not has_new_basis:
                return download
        grant = self._find_grant(data, Digest(basis) if basis else None, number)
        new_download = await self._record_fetch(grant, number)
        try:
            await self._engine.begin(new_download)
        except VaultError as error:
            raise OperatorRefusal(str(error)) from error
        fetch = new_download.fetch.hex()
        return next(download for download in await self.arrivals() if download["fetch"] == fetch)

    async def restore(self, name: str, version: int) -> AsyncGenerator[dict[str, Any]]:
        """Restore a version of one of this member's data sets, yielding progress. Raises `OperatorRefusal`."""
        data = f"{self._org}/{name}"
        newest = sharing.data_set(view(self._state, sharing.NAME), data)
        if newest is None:
            raise OperatorRefusal(
                Message.of("the ledger has no data set {data}; to list them: {lepton data list}", data=data)
            )
        number, targets = version or newest.number, list[DownloadTarget]()
        task = asyncio.ensure_future(self._engine.restore(name, number, targets.append))
        try:
            while not task.done():
                await asyncio.wait((task,), timeout=REPORT_EVERY_S)
                yield {"data": data, "version": number, **describe_target(targets[-1] if targets else None)}
            restored = await task
        except (NoCopy, VaultError) as error:
            raise OperatorRefusal(str(error)) from error
        except OSError as error:
            raise OperatorRefusal(f"cannot restore {data} because of a storage error: {error}") from error
        finally:
            task.cancel()
            await asyncio.gather(task, return_exceptions=True)
        yield {"data": data, "version": number, **describe_target(targets[-1]), "place": redact(restored.place)}

    async def _record_fetch(self, grant: Basis, number: int) -> Download:
        outcome = await self._submit(access.NAME, "fetch", encode(Fetch(grant.id, number)), FETCH_WAIT_S)
        if not outcome.final:
            raise OperatorRefusal(
                Message.of("the download is not on the ledger yet: check {lepton status}, then try again")
            )
        if not outcome.accepted:
            raise OperatorRefusal(
                Message.of(
                    "the ledger rejected the download in block {height}: {reason} ({code})",
                    height=outcome.height,
                    reason=outcome.reason,
                    code=outcome.code,
                )
            )
        operation = "" if grant.operation is None else self._terms(grant).operations[0].name.lower()
        return Download(Digest(outcome.transaction), grant.id, grant.data, number, operation)

    def _find_grant(self, data: str, id_: Digest | None, number: int) -> Basis:
        """The grant with this id, or the best valid one for the version. Raises `OperatorRefusal`."""
        if id_ is not None:
            grant = access.basis(self._state, id_)
            if grant is None or grant.data != data:
                raise OperatorRefusal(f"{id_.hex()} is not a request or authorisation for {data}")
            if not self._terms(grant).releases_rows:
                raise _not_fetchable(data, self._terms(grant))
            return grant
        valid = [basis for basis in grants_for_data(self._state, self._org, data) if self._is_valid(basis)]
        fetchable = self._fetchable(data)
        if not fetchable:
            pending_id = self._pending_request(data)
            self._require_signed(data)
            self._require_agreement(data)
            if valid and pending_id is None:
                raise _not_fetchable(data, self._terms(valid[0]))
            if pending_id is None:
                reason = Message.of(
                    "if a request was refused or revoked, `{lepton data requests}` shows why. For a new grant, "
                    "ask its owner: {lepton data request} {data} --operation download --purpose ...",
                    data=data,
                )
            else:
                reason = Message.of(
                    "its owner has not decided request {id} yet: {lepton data requests}", id=pending_id.hex()[:8]
                )
            raise self._no_permission(data, reason)
        covering = [basis for basis in fetchable if self._terms(basis).covers(number)]
        if not covering:
            granted = sorted({each for basis in fetchable for each in self._terms(basis).versions or ()})
            raise OperatorRefusal(
                Message.of(
                    "no grant covers version {number} of {data} (granted: {versions}). Fetch one of "
                    "those versions, or request access again",
                    number=number,
                    data=data,
                    versions=", ".join(map(str, granted)),
                )
            )
        time_ms = now_ms(self._state)
        expected = [basis for basis in covering if latest_covered(self._state, basis, number, time_ms) == number]
        version = sharing.version(view(self._state, sharing.NAME), data, number)
        if version is not None:
            expected = [basis for basis in expected if not access.unlisted_columns(self._terms(basis), version)]
        return max(expected or covering, key=lambda basis: self._preference(basis, number))

    def _preference(self, grant: Basis, number: int) -> tuple[bool, ...]:
        """A grant that no rule can still refuse comes first, and then the one that allows more.

        Only the owner knows which versions a grant covers. So among equals, one under which it has issued the version's
        key comes first, and then one that names its versions.
        """
        terms = self._terms(grant)
        allows = Operation.DOWNLOAD in terms.operations, Operation.TRAIN in terms.operations
        has_key = access.store.sealed(view(self._state, access.NAME), grant.id, number) is not None
        return not terms.needs_ruling(number), *allows, has_key, terms.versions is not None

    def _require_signed(self, data: str) -> None:
        """Raise `OperatorRefusal` if this member has signed an agreement on the data set that others have yet to."""
        for id_, record in all_agreements(self._state):
            is_own = self._org in record.terms.parties and self._org not in record.missing
            refusal = why_not_in_force(record, time_ms=now_ms(self._state))
            if is_own and data in record.terms.data and refusal is not None and refusal.code == "not-signed":
                raise OperatorRefusal(
                    Message.of(
                        "cannot fetch {data} yet: {orgs} has yet to sign agreement {id}",
                        data=data,
                        orgs=", ".join(record.missing),
                        id=id_.hex()[:8],
                    )
                )

    def _require_agreement(self, data: str) -> None:
        """Raise `OperatorRefusal` if the owner would refuse any request for lack of an agreement in force."""
        # Only the owner's journal has agreements on its data, so the ledger's must do.
        limit = AgreementLimit(Shown(self._org, self._state, Journal()))
        if reason := limit.why_closed(data, self._org, now_ms(self._state)):
            raise self._no_permission(data, reason)

    def _no_permission(self, data: str, reason: str) -> OperatorRefusal:
        return OperatorRefusal(
            Message.of(
                "{org} has no valid permission to fetch {data}; {reason}", org=self._org, data=data, reason=reason
            )
        )

    def _newest_covered(self, data: str, basis: bytes, newest: int) -> int:
        """The version to fetch by default."""
        grants = [grant for grant in self._fetchable(data) if basis in (b"", grant.id)]
        covered = [latest_covered(self._state, grant, newest, now_ms(self._state)) for grant in grants]
        return max(covered, default=0) or newest

    def _alternative(self, data: str, refused: int, tried: Digest) -> str:
        """What to append to the owner's refusal of a version that the grant `tried` doesn't cover."""
        grants = self._fetchable(data)
        known = {number for grant in grants for number in known_versions(self._state, grant)} - {refused}
        retired = {number for number in known if self._is_retired(data, number)}
        advice = [f"{data_owner(data)} can also extend grant {tried.hex()[:12]}"]
        for other in grants:
            if other.id != tried and self._terms(other).covers(refused):
                advice.append(f"To try your other grant, add --basis {other.id.hex()}")
        if retired:
            advice.append(f"An opt-out has retired version {max(retired)}, so ask for its replacement")
        if known - retired:
            advice.append(f"You have a grant for version {max(known - retired)}")
        return "".join(f". {sentence}" for sentence in advice)

    def _is_retired(self, data: str, number: int) -> bool:
        version = sharing.version(view(self._state, sharing.NAME), data, number)
        return version is not None and is_retired_by_owner(self._folder, self._org, data, version.commitment)

    def _successor(self, data: str, retired: int) -> str:
        """What to append to the owner's refusal of a retired version. Its text is fixed, because peers match it."""
        newest = sharing.data_set(view(self._state, sharing.NAME), data)
        if newest is not None and newest.number > retired:
            return f". The latest is version {newest.number}"
        return f". The ledger lists none yet, so ask {data_owner(data)} for a new version"

    def _fetchable(self, data: str) -> list[Basis]:
        grants = grants_for_data(self._state, self._org, data)
        return [grant for grant in grants if self._is_valid(grant) and self._terms(grant).releases_rows]

    def _terms(self, grant: Basis) -> access.GrantTerms:
        return access.terms_of(self._state, grant)

    def _pending_request(self, data: str) -> Digest | None:
        """A request by this member that the owner has not decided yet."""
        return next(own_requests(self._state, self._org, data, State.WAITING), None)

    def _is_valid(self, basis: Basis) -> bool:
        return access.grant_refusal(self._state, basis.id, time_ms=now_ms(self._state)) is None


def _not_fetchable(data: str, terms: access.GrantTerms) -> OperatorRefusal:
    operations = ", ".join(access.operation_names(terms.operations))
    return OperatorRefusal(
        Message.of(
            "a grant for {operations} does not allow fetching {data}: only download and train do. "
            "Ask its owner: {lepton data request} {data} --operation download --purpose ...",
            operations=operations,
            data=data,
        )
    )
