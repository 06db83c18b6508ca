"""Works out what an exclusion means for each version of the derived data sets. Methods block."""

from collections.abc import Collection, Iterable, Mapping
from dataclasses import replace

from node.app.consent.datasets.lineage import lineage_of
from node.app.consent.datasets.replaced import unreplaced_versions
from node.app.consent.exclusions.inherited import Inherited, Passed, inherited
from node.app.consent.exclusions.linked import inherited_by_linked, is_linked
from node.app.consent.exclusions.missed_rows import why_missed
from node.app.consent.exclusions.survey import awaits_answer
from node.app.folder.settings import Folder
from node.base.messages import Message
from node.base.types import Digest
from node.core.permits.lineage import Ancestor
from node.edge.vault import Vault, Version


class Inheritance:
    """The state of one command, which visits the data sets `in_order`. Names are bare."""

    def __init__(self, vault: Vault, folder: Folder, named: Collection[str]) -> None:
        self._vault = vault
        self._folder = folder
        self._named = named
        self._lineage = lineage_of(folder)
        self.passed: dict[str, Passed] = {}
        """The ids that are excluded from each data set."""
        self.stopped: dict[str, str] = {}
        """The data sets in which the persons cannot be found at all, each with the reason."""
        self.undecided: dict[Digest, str] = {}
        """Likewise single versions."""
        self._doubtful: set[Digest] = set()
        """The originals of those versions, and of those that were paused before."""

    def in_order(self, names: Iterable[str]) -> list[str]:
        """Sources first: a data set has more ancestors than any of its sources. Otherwise the order stays."""

        def key(name: str) -> int:
            return len({each.data for each in self._lineage.ancestors(self._vault.full_name(name))})

        return sorted(names, key=key)

    def inherit(self, name: str, real: Collection[str]) -> Inherited:
        """What a data set inherits from those before it. The named ones have the `real` ids."""
        versions = unreplaced_versions(self._folder, self._vault.records, name)
        ancestors = self._lineage.ancestors(self._vault.full_name(name))
        sources = self._sources(ancestors)
        own = self._from_sources(name, versions, ancestors, sources)
        if own.why_stopped and name not in self._named:
            self.stopped[name] = own.why_stopped
            return own
        undecided = {}
        for version in versions:
            reason = own.why_stopped or own.undecided.get(version.root) or self._doubt(version, sources, own, real)
            if reason:
                undecided[version.root] = reason
            if reason or awaits_answer(self._vault, version):
                self._doubtful.add(self._lineage.original(version.copy_of or version.root))
        self.undecided |= undecided
        return replace(own, undecided=undecided)

    def _sources(self, ancestors: tuple[Ancestor, ...]) -> dict[str, str]:
        """The bare names of those that pass ids on, by `owner/name`. Behind a linkage, only its data set does."""
        own = {each.data: each.data.partition("/")[2] for each in ancestors if each.grant is None}
        if is_linked(ancestors):
            return {ancestors[0].data: own[ancestors[0].data]}
        direct = (each.data for each in ancestors if each.data in own and each.linkage is None)
        return {
            data: own[data] for data in direct if own[data] in self._named or is_linked(self._lineage.ancestors(data))
        }

    def _from_sources(
        self, name: str, versions: list[Version], ancestors: tuple[Ancestor, ...], sources: Mapping[str, str]
    ) -> Inherited:
        if not ancestors:
            return (
                Inherited()
                if name in self._named
                else Inherited(why_stopped=Message.of("has lost the record of its sources"))
            )
        for source in sorted(sources.values()):
            if source in self.stopped and source not in self.passed:
                return Inherited(
                    why_stopped=Message.of("is derived from {name}, which cannot be searched", name=source)
                )
        excluded = {data: self.passed[source] for data, source in sources.items() if source in self.passed}
        if excluded and is_linked(ancestors):
            return inherited_by_linked(self._vault, name, ancestors[0], excluded[ancestors[0].data])
        if not versions:
            return inherited(ancestors, excluded)
        # The latest version decides in which columns the ids are.
        own = inherited(self._ancestors_of(versions[0]), excluded)
        undecided = {}
        for version in versions[1:]:
            earlier = inherited(self._ancestors_of(version), excluded)
            if set(earlier.lists) != set(own.lists):
                undecided[version.root] = earlier.why_stopped or Message.of("had the ids in another column")
        return replace(own, undecided=undecided)

    def _doubt(self, version: Version, sources: Mapping[str, str], own: Inherited, real: Collection[str]) -> str:
        for ancestor in self._ancestors_of(version):
            if ancestor.data in sources and self._lineage.original(ancestor.root) in self._doubtful:
                return Message.of("is derived from a paused version of {name}", name=sources[ancestor.data])
        if not own.lists:
            return ""
        return why_missed(self._vault, self._lineage, version, own, real, self.passed)

    def _ancestors_of(self, version: Version) -> tuple[Ancestor, ...]:
        return self._lineage.ancestors_at(version.data, version.copy_of or version.root)
