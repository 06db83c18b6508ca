"""The steps that every derived data set takes into the vault, whether a command or the daemon adds it.

Functions block, and raise `VaultError` and `OSError`.
"""

import io
import time
from collections.abc import Iterable, Iterator, Mapping, Sequence
from contextlib import ExitStack, contextmanager
from functools import partial
from typing import Any

from node.app.consent.datasets.lineage import lineage_of
from node.app.consent.datasets.status import Action, Statuses
from node.app.folder.settings import Folder
from node.app.folder.stored_ledger import stored_ledger
from node.base.messages import Message
from node.base.types import OrgId
from node.core.permits.lineage import Ancestor, KeptColumn
from node.edge.vault import Column, SourceRefused, Stream, Vault, Version
from node.ledger.contracts import access
from node.ledger.system import later_ms


@contextmanager
def locked(vault: Vault, names: Iterable[str]) -> Iterator[None]:
    """Keep exclusions from changing these data sets. Raises `Busy`."""
    with ExitStack() as locks:
        for name in sorted(set(names)):
            locks.enter_context(vault.exclusions.locked(name))
        yield


def ancestors_of(
    folder: Folder, source: Version, names: Mapping[str, str], labelled: Sequence[str] = ()
) -> list[Ancestor]:
    """A source and its own ancestors. `names` has the derived data set's name for each of its columns."""
    grant = None if source.received is None else source.received.basis
    earlier = lineage_of(folder).ancestors_at(source.data, source.root)
    columns = tuple(KeptColumn(*pair) for pair in names.items())
    own = Ancestor(
        source.data, source.root, grant, columns, tuple(labelled), number=source.number, purpose=source.purpose
    )
    return [own, *(ancestor.renamed(names) for ancestor in earlier)]


def require_derivable(folder: Folder, org: OrgId, vault: Vault, name: str, ancestors: Sequence[Ancestor]) -> None:
    """Raise `SourceRefused` unless the ancestors' budgets and grants allow it, and no other data set has the name."""
    _require_permitted(folder, org, vault, ancestors)
    _require_own_name(folder, vault, name, f"{org}/{name}", ancestors)


def as_parquet(table: Any, name: str) -> Stream:
    """A `pyarrow.Table` as a version's content. It is in memory, so that no row is written unencrypted."""
    # Imported lazily: they load pyarrow.
    import pyarrow as pa
    from pyarrow import parquet

    from node.tables import TableSource, open_rows

    file = io.BytesIO()
    # A dictionary within a nested column still has the values of the rows that were left out.
    flat = [field.name for field in table.schema if not pa.types.is_nested(field.type)]
    parquet.write_table(table, file, compression="zstd", write_page_checksum=True, use_dictionary=flat)
    content = file.getvalue()
    types = open_rows(TableSource(name, "parquet", len(content), lambda: io.BytesIO(content))).types
    columns = tuple(Column(*pair) for pair in types.items())
    return Stream(
        f"{name}.parquet",
        "parquet",
        columns,
        len(content),
        lambda at, count: content[at : at + count],
        row_count=table.num_rows,
    )


def _require_permitted(folder: Folder, org: OrgId, vault: Vault, ancestors: Sequence[Ancestor]) -> None:
    with stored_ledger(folder) as state:
        statuses = Statuses(folder, org, state)
        why_ended = partial(access.grant_refusal, state, time_ms=later_ms(state, time.time_ns() // 1_000_000))
        for ancestor in ancestors:
            if ancestor.is_direct:
                status = statuses.of_version(ancestor.data, ancestor.root, Action.KEEP)
                if not status.is_usable:
                    raise SourceRefused(status.reason)
            if statuses.has_budget(ancestor.data):
                raise SourceRefused(
                    Message.of(
                        "{data} has a privacy budget, which a data set with its rows would bypass. Combine the "
                        "tables before you add them, and set the budget on the result",
                        data=ancestor.data,
                    )
                )
            for twin in vault.records.identical(ancestor.root):
                if statuses.has_budget(vault.full_name(twin.name)):
                    raise SourceRefused(
                        Message.of(
                            "{data} is a copy of {name}, which has a privacy budget that a data set with its rows "
                            "would bypass. Combine the tables before you add them, and set the budget on the result",
                            data=ancestor.data,
                            name=twin.name,
                        )
                    )
            if ancestor.grant is not None and (refusal := why_ended(ancestor.grant)):
                raise SourceRefused(
                    Message.of("the grant for {data} has ended: {reason}", data=ancestor.data, reason=refusal.reason)
                )


def _require_own_name(folder: Folder, vault: Vault, name: str, data: str, ancestors: Sequence[Ancestor]) -> None:
    """All versions of a data set have the same sources and kinds of steps, so that an opt-out reaches them alike."""
    earlier = _origins(lineage_of(folder).ancestors(data))
    if earlier == _origins(ancestors):
        return
    was_used = vault.records.next_number(name) > 1
    if earlier or was_used or any(each.data == data for each in ancestors):
        raise SourceRefused(
            Message.of("{name} already names a data set with other sources: choose another {--name}", name=name)
        )


def _origins(ancestors: Iterable[Ancestor]) -> set[tuple[str, bool, bool]]:
    return {(each.data, each.linkage is None, each.has_keys) for each in ancestors}
