"""Describes where a data set's rows came from, and where they go. It needs neither the daemon nor a key."""

from collections.abc import Sequence
from dataclasses import dataclass
from typing import Final

from node.api.data_results import LineageNode, LineageUpdate, LineageUse
from node.api.datasets.retired import retired_of
from node.api.datasets.versions import read_derivations
from node.api.errors import InvalidArgument
from node.api.oversight.stopping import locate, shown_to
from node.api.permit_shapes import PermitSummary
from node.api.permits import Permits
from node.api.session import Session, run_in_thread
from node.app.consent.datasets.derived_schemas import SourceSchemas
from node.app.consent.datasets.outdated import Derivations
from node.app.consent.entries.shown import Shown
from node.app.folder.vaults import latest_record, stored_records
from node.base.messages import Message
from node.base.types import Digest
from node.edge.vault import Vault, Version, VersionNotFound

_NOT_USES: Final = ("budget", "automatic", "key", "follow", "query", "omission")
"""These permits only limit or extend another one."""


async def read_lineage(session: Session, name: str, number: int | None) -> LineageNode:
    """See `Data.lineage`."""
    data = session.full_name(name)
    permits = await Permits(session).list()

    def read() -> LineageNode:
        derivations = read_derivations(session)
        version = latest_record(derivations.folder, derivations.org, data)
        if number is not None:
            version = next(
                (one for one in stored_records(derivations.folder, derivations.org, data) if one.number == number), None
            )
        is_related = derivations.lineage.ancestors(data) or derivations.lineage.descendants([data])
        if version is None and (number is not None or not is_related):
            wanted = data if number is None else Message.of("version {number} of {data}", number=number, data=data)
            raise InvalidArgument(
                Message.of("{wanted} is not in your vault; to see what is, run: {lepton data list}", wanted=wanted)
            )
        with shown_to(session) as shown:
            tree = _Tree(derivations, shown, SourceSchemas(shown.state, derivations.lineage), permits)
            node = tree.downward(data, version)
            node["sources"] = tree.sources(data, _root(version))
        return node

    return await run_in_thread(read)


def survivors(session: Session, vault: Vault, name: str) -> list[str]:
    """If the vault has no version of a data set, the stored ones that still have its rows. Blocks."""
    records, short_name = vault.records_of(name)
    if records.numbers(short_name):
        return []
    others = [data.partition("/")[2] for data in locate(session, [session.full_name(name)]).others]
    return [each for each in others if vault.records.numbers(each)]


def stored_version(session: Session, vault: Vault, name: str, number: int | None) -> Version:
    """Like `Records.version`, whose error would suggest that a removed data set's rows are gone. Blocks."""
    if stored := survivors(session, vault, name):
        raise VersionNotFound(
            Message.of(
                "{name} was removed, but its rows are still in {others}. To see who can use them, start with: "
                "{lepton data show} {first}",
                name=name,
                others=", ".join(stored),
                first=stored[0],
            )
        )
    records, short_name = vault.records_of(name)
    return records.version(short_name, number)


@dataclass(frozen=True, slots=True)
class _Tree:
    derivations: Derivations
    shown: Shown
    schemas: SourceSchemas
    permits: Sequence[PermitSummary]

    def downward(self, data: str, version: Version | None) -> LineageNode:
        """A data set with its uses and descendants. A removed one stays, because its descendants have its rows."""
        derivations = self.derivations
        node = self._node(data, _root(version))
        if version is not None:
            node["version"] = version.number
            node["purpose"] = version.purpose
            node["is_stored"] = True
            node["is_outdated"] = derivations.is_behind(data, version.root)
            node["is_retired"] = self._is_retired(version.root)
        if node["is_outdated"]:
            node["update"] = self._update(data)
        node["retired"] = retired_of(derivations.folder, self.shown, data)
        node["uses"] = [_use(one) for one in self.permits if data in one["data"] and one["kind"] not in _NOT_USES]
        for child in derivations.lineage.descendants([data]):
            if any(each.is_direct and each.data == data for each in derivations.lineage.ancestors(child)):
                node["descendants"].append(
                    self.downward(child, latest_record(derivations.folder, derivations.org, child))
                )
        return node

    def sources(self, data: str, root: Digest) -> list[LineageNode]:
        """The versions that a version was made from, each with its own.

        An opt-out removes its persons from a source and its descendants alike. So a version that is still in use has
        the rows of the source's replacement, and not those of the retired version that its step once read.
        """
        derivations = self.derivations
        if (derivation := derivations.lineage.derivation(data, root)) is None:
            return []
        nodes = []
        for source in derivation.sources:
            stored = stored_records(derivations.folder, derivations.org, source.data)
            node = self._node(source.data, source.root)
            node["version"] = source.number or None
            node["purpose"] = source.purpose
            node["is_stored"] = any(one.root == source.root for one in stored)
            node["is_retired"] = self._is_retired(source.root)
            replacement = None if self._is_retired(root) else self._replacement(source.root, stored)
            if replacement is None:
                node["sources"] = self.sources(source.data, source.root)
            else:
                node["replaced_by"] = replacement.number
                node["sources"] = self.sources(source.data, replacement.root)
            nodes.append(node)
        return nodes

    def _is_retired(self, root: Digest) -> bool:
        return self.derivations.lineage.retired_by(root) is not None

    def _replacement(self, root: Digest, stored: Sequence[Version]) -> Version | None:
        """The usable version that opt-outs have made from a retired one."""
        if not self._is_retired(root):
            return None
        original = self.derivations.lineage.original
        family = (version for version in stored if original(version.root) == original(root))
        return next((version for version in family if not self._is_retired(version.root)), None)

    def _update(self, data: str) -> LineageUpdate:
        derivations = self.derivations
        involved = sorted({data, *(origin.data for origin in derivations.lineage.origins(data))})
        linked = [each for each in involved if derivations.is_linked(each) and derivations.is_outdated(each)]
        proposers = {each: derivations.other_proposer(each) for each in linked}
        return {
            "fetches": [each for each in involved if each in derivations.stale_copies],
            "linkages": [each for each in linked if proposers[each] is None],
            "waits_for": sorted({org for org in proposers.values() if org is not None}),
        }

    def _node(self, data: str, root: Digest) -> LineageNode:
        derivation = self.derivations.lineage.derivation(data, root)
        schema = self.schemas.registered(data, root)
        latest = latest_record(self.derivations.folder, self.derivations.org, data)
        return {
            "data": data,
            "version": None,
            "replaced_by": None,
            "latest_version": None if latest is None else latest.number,
            "purpose": "",
            "schema": None if schema is None else schema.reference,
            "step": None if derivation is None else derivation.step.name.lower(),
            "is_fetched": data.partition("/")[0] != self.derivations.org,
            "is_stored": False,
            "is_outdated": False,
            "update": None,
            "is_retired": False,
            "retired": [],
            "sources": [],
            "descendants": [],
            "uses": [],
        }


def _root(version: Version | None) -> Digest:
    """The fingerprint under which the journal knows a version. An unknown one selects the data set's last step."""
    if version is None:
        return Digest(b"")
    return version.copy_of or version.root


def _use(permit: PermitSummary) -> LineageUse:
    return {
        "kind": permit["kind"],
        "id": permit["id"],
        "title": permit["title"],
        "state": permit["state"],
        "paused": permit["paused"],
        "recipients": permit["recipients"],
        "blocked": permit["blocked"],
    }
