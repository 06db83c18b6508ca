"""Data sets in this member's vault (its encrypted store) and on the ledger."""

import builtins
import re
from collections.abc import Iterable, Sequence
from pathlib import Path
from typing import Any

from node.api.accepting import takes_accept
from node.api.converting import Converted, convert
from node.api.data_results import (
    Erased,
    Excluded,
    Extracted,
    Joined,
    LineageNode,
    Refreshed,
    Removed,
    Verified,
)
from node.api.datasets.addition import add_file, add_snapshot
from node.api.datasets.catalog import read_catalog
from node.api.datasets.lineage import read_lineage, stored_version
from node.api.datasets.new_version import NewVersion
from node.api.datasets.registration import describe_version
from node.api.datasets.snapshots import as_stream, column_changes, read_origin, run_query
from node.api.datasets.versions import (
    check_before_reading,
    permitted_holders,
    public_metadata,
    read_replicas,
    trail_fields,
)
from node.api.errors import InvalidArgument
from node.api.session import Progress, Session, no_progress, progress_counter, run_in_thread
from node.api.shapes import Catalog, DataSet, ListedDataSet
from node.api.tables import Checked, check
from node.api.tables import DoesNotFit as DoesNotFit
from node.app.consent.datasets.intermediates import intermediates
from node.app.folder.settings import Folder
from node.base.messages import Message
from node.base.read_hints import header_hints
from node.edge.databases import read_query_file
from node.edge.rpc import Outcome, topics
from node.edge.vault import (
    DuplicateVersion,
    redact,
    s3_endpoint,
)


class Data:
    """Data sets. Use `name` for this member's data sets and `owner/name` for others.

    `version` defaults to the latest. `progress` is called with the bytes processed and the total. `read_as` overrides
    how a table is parsed, like the `--read-as` option. `accept` names findings to go on despite; any other that stops
    a call raises `FindingError` before anything is written. See docs/findings.md.

    Example::

        await member.data.add("visits.csv", "visits", label="Visits in 2026", purpose="research")
        print((await member.data.show("visits"))["columns"])
    """

    def __init__(self, session: Session) -> None:
        self._session = session

    async def get(self, name: str) -> DataSet:
        """Return a registered data set with its versions. Raises `InvalidArgument` if it isn't registered."""
        return await self._session.data_set(name)

    async def catalog(self, word: str = "") -> Catalog:
        """List the variables of all members' tables, from this member's ledger. See docs/catalog.md.

        Args:
            word: Keeps the variables that have it in their name or meaning, and all those of a data set that has it in
                its name or label. Data sets of the same name are listed too, even if they lack the variables.
                With a slash, such as `north/`, it selects by `owner/name`. Case is ignored.
        """
        return await read_catalog(self._session, word)

    async def show(self, name: str, version: int | None = None) -> dict[str, Any]:
        """Describe a version in this member's vault, including its file count and replicas.

        In the result, `sealed_bytes` is the encrypted size, `place` the storage location without credentials,
        `endpoint` its S3 endpoint if one is stored, `fingerprint` the Merkle root of the chunks, and `copies` the
        replicas at other members. `lineage` is the result of that method. `versions` ends with the latest. If an
        opt-out has made this version from an earlier one than the latest, `replaces` has that one's number.
        """
        vault = await self._session.vault()
        records, short_name = vault.records_of(name)
        selected = await run_in_thread(lambda: stored_version(self._session, vault, name, version))
        files = await run_in_thread(lambda: vault.files(selected))
        return {
            **public_metadata(selected),
            "versions": [stored.number for stored in sorted(records.versions(short_name), key=lambda one: one.order)],
            "replaces": selected.position or None,
            "sealed_bytes": selected.sealed_bytes,
            "place": redact(selected.place),
            "endpoint": s3_endpoint(selected.place),
            "transaction": None if selected.transaction is None else selected.transaction.hex(),
            "files": len(files),
            "operation": None if selected.received is None else selected.received.operation,
            "copies": read_replicas(self._session, selected),
            "lineage": await self.lineage(name, selected.number),
        }

    async def lineage(self, name: str, version: int | None = None) -> LineageNode:
        """Return a data set's sources, descendants and current uses, as a tree. See docs/lineage.md."""
        return await read_lineage(self._session, name, version)

    @takes_accept
    async def check(
        self,
        table: Path | str,
        schema: str,
        *,
        version: int | None = None,
        examples: int = 3,
        read_as: Sequence[str] = (),
        accept: Sequence[str] = (),
        progress: Progress = no_progress,
    ) -> Checked:
        """Validate a table against a schema, locally.

        Args:
            table: A file, or the name of a data set in the vault.
            schema: A schema file, or the name of a registered schema.
            examples: How many invalid values to report as examples.

        Raises:
            InvalidArgument: `table` is neither a file nor a table in the vault.
        """
        return await check(self._session, table, schema, version, examples, read_as, progress)

    @takes_accept
    async def convert(
        self,
        table: Path | str,
        out: Path | None = None,
        *,
        name: str | None = None,
        conversions: str = "",
        schema: str | None = None,
        version: int | None = None,
        read_as: Sequence[str] = (),
        accept: Sequence[str] = (),
        progress: Progress = no_progress,
    ) -> Converted:
        """Convert a table, or preview the conversion.

        Args:
            table: A file, or the name of a data set in the vault.
            out: The output file, or None for a preview.
            name: Instead of `out`, store the result as a data set that is derived from `table`'s latest version.
            conversions: The conversion rules as TOML text; see docs/reference/conversions-file.md.
            schema: A schema that sets the output's column types, and against which the output is validated.

        Raises:
            NotConverted: Some values could not be converted. Nothing is written.
        """
        if name is not None:
            # Imported lazily: loads pyarrow.
            from node.api.datasets.conversion import ConversionOptions, convert_data_set

            if (out, schema, version) != (None, None, None):
                raise InvalidArgument("--name cannot be combined with --out, --schema or --version")
            options = ConversionOptions(conversions, tuple(read_as))
            return await convert_data_set(self._session, str(table), options, name)
        return await convert(self._session, str(table), out, conversions, schema, version, read_as, progress)

    @takes_accept
    async def add(
        self,
        path: Path | str,
        name: str,
        *,
        label: str,
        purpose: str,
        place: str | None = None,
        schema: str | None = None,
        replicas: int = 0,
        read_as: Sequence[str] = (),
        accept_header: bool = False,
        accept: Sequence[str] = (),
        revert: bool = False,
        progress: Progress = no_progress,
    ) -> Outcome:
        """Encrypt data into the vault and register it on the ledger.

        The name, label, purpose and columns become permanently visible to all members. The rows do not.

        Args:
            path: A table, an NPZ file, or a folder of images or Parquet parts.
                Of a workbook, one table is stored, as Parquet. A string may be a URL, such as `s3://bucket/rows.csv`.
            name: The data set's name. Reusing a name adds a version.
            label: A short description of the data set (not the column to predict).
            purpose: What the data is for.
            place: The storage location: a folder or URL in which to store the encrypted chunks.
            schema: A registered schema that the rows must match. Default: that of the latest version.
            replicas: How many other members to ask to store an encrypted replica.
            read_as: How to read a table, like the `--read-as` option. The stored version needs no hint: with an
                encoding alone, text is stored as UTF-8, and with other hints as Parquet.
            accept_header: Accept column names that resemble the rows.
            revert: Add the data even if a version before the latest has the same content.

        Raises:
            InvalidArgument: The name, the label, the purpose or a column's name is invalid, or there are too few
                members for `replicas`.
            DoesNotFit: The rows don't match `schema`.
        """
        read_as = (*read_as, *header_hints(accept_header))
        new = await describe_version(self._session, name, label, purpose, place, schema, replicas)
        return await add_file(self._session, path, new, read_as, progress, revert=revert)

    @takes_accept
    async def add_query(
        self,
        source: str,
        query: Path | str,
        name: str,
        *,
        label: str,
        purpose: str,
        place: str | None = None,
        schema: str | None = None,
        replicas: int = 0,
        accept_header: bool = False,
        accept: Sequence[str] = (),
        progress: Progress = no_progress,
    ) -> Outcome:
        """Run a read-only SQL query, and add its result like a table with `add`. See docs/databases.md.

        The query is stored encrypted, for `refresh`, and never leaves this member.

        Args:
            source: The name of a `[sources.NAME]` table in node.toml.
            query: One SELECT statement as a string, or a file with one: a `Path`, or a name that ends in .sql.
            progress: Counts rows, not bytes. The total is 0 until the last row has arrived.

        Raises:
            DatabaseError: The connection or the query failed, or there are no rows. Nothing is added.
            DoesNotFit: The rows don't match `schema`.
        """
        text = query if isinstance(query, str) and not re.fullmatch(r".*\.sql", query) else read_query_file(Path(query))
        new = await describe_version(self._session, name, label, purpose, place, schema, replicas)
        vault = await self._session.vault()
        snapshot = await run_query(self._session, source, text, progress)
        with snapshot.file:
            try:
                _, outcome = await add_snapshot(
                    self._session, vault, snapshot, source, text, new, progress, accept_header
                )
            except DuplicateVersion:
                self._session.say(Message.of("{lepton data refresh} {name} now runs this query", name=name))
                raise
        return outcome

    @takes_accept
    async def refresh(
        self, name: str, *, accept_header: bool = False, accept: Sequence[str] = (), progress: Progress = no_progress
    ) -> Refreshed:
        """Run the query of a data set's latest version again, and add a version if the result has changed.

        The new version has the same label, purpose, schema, storage location and replica holders. Approved jobs and
        studies keep the version that they have. The options and the errors are as for `add_query`.
        """
        session, vault = self._session, await self._session.vault()
        records, short_name = vault.records_of(name)
        if records is not vault.records:
            raise InvalidArgument(
                Message.of(
                    "only your own data sets can be refreshed; for {name}, use: {lepton data fetch} {name}", name=name
                )
            )
        latest = records.version(short_name)
        origin = read_origin(vault, latest)
        # This also fails early, before the query, if the daemon isn't running.
        members = await session.require_members(())
        holders = sorted(permitted_holders(session, latest).intersection(members))
        new = NewVersion(short_name, latest.label, latest.purpose, latest.place, origin.schema, holders)
        snapshot = await run_query(session, origin.source, origin.query, progress)
        with snapshot.file:
            is_current = latest.transaction is not None and vault.exclusions.retired_by(latest.root) is None
            if snapshot.file.digest == origin.digest and is_current:
                return Refreshed(latest.number, snapshot.rows, None)
            changes = column_changes(latest.columns, as_stream(snapshot, short_name).columns)
            for change in changes:
                session.say(change)
            try:
                version, outcome = await add_snapshot(
                    session, vault, snapshot, origin.source, origin.query, new, progress, accept_header
                )
            except DuplicateVersion:
                # Only the rows of excluded persons have changed.
                return Refreshed(latest.number, snapshot.rows, None)
        return Refreshed(version.number, snapshot.rows, outcome, changes)

    @takes_accept
    async def join(
        self,
        left: str,
        right: str,
        *,
        on: str,
        name: str,
        how: str = "inner",
        first: str | None = None,
        last: str | None = None,
        label: str | None = None,
        purpose: str | None = None,
        read_as: Sequence[str] = (),
        accept_header: bool = False,
        accept: Sequence[str] = (),
    ) -> Joined:
        """Add a data set of the rows of two that have the same id. It inherits their limits: see docs/lineage.md.

        Args:
            on: The column of ids, or `left_name=right_name`. Ids may repeat in only one of the two.
            how: `inner`, or `left` to also keep the rows of `left` that have no match, with missing values.
            first: A column of dates or numbers. Only each id's row with the smallest value is kept.
            last: Likewise, with the largest value.
            label: Defaults to that of `left`, as does `purpose`.
        """
        # Imported lazily: loads pyarrow.
        from node.api.datasets.join import JoinOptions, join_data_sets

        new = NewVersion(name, label or "", purpose or "", None, None, ())
        options = JoinOptions(on, first, last, (*read_as, *header_hints(accept_header)), how)
        return await join_data_sets(self._session, (left, right), options, new)

    @takes_accept
    async def rebuild(
        self, names: Sequence[str] = (), *, relink: bool = False, accept: Sequence[str] = ()
    ) -> dict[str, Joined]:
        """Repeat joins and conversions on their sources' latest versions, after confirmation. Grants cover those too.

        Args:
            names: The joins to repeat, after any of their sources that are out of date. Default: all that are.
            relink: Also repeat the linkages and fetches. If another member keeps it waiting for a minute, the error
                says for what, and the same call resumes. The result has only the joins.
        """
        # Imported lazily: loads pyarrow.
        from node.api.datasets.rebuild import rebuild

        return await rebuild(self._session, [names] if isinstance(names, str) else names, relink=relink)

    async def exclude(
        self,
        name: str,
        *,
        column: str,
        ids: Path | str | Iterable[str | int],
        read_as: Sequence[str] = (),
        also: Sequence[str] = (),
    ) -> Excluded:
        """Replace each version that has some persons by one without them, and keep them out of later versions.

        It takes effect at once, even without the daemon or the ledger, and cannot be undone. Jobs on a replaced version
        end at this member, and studies pause until `studies.approve` resumes them. See docs/opt-out.md.

        Args:
            name: One of this member's data sets.
            column: The column that identifies persons.
            ids: The ids, or the path of a file that has one on each line, or of a table that has the column.
            also: More of this member's data sets that have the same persons. Copies, derived data sets and the other
                sources of joins are covered anyway. Others that have the ids are paused: see the result's `elsewhere`.
        """
        # Imported lazily: loads pyarrow.
        from node.api.exclusions.exclusion import exclude

        return await exclude(self._session, name, column, ids, read_as, also)

    async def resume(self, name: str, *, version: int | None = None) -> None:
        """Confirm that what a restore or an opt-out has paused has no excluded person. See docs/opt-out.md."""
        # Imported lazily: loads pyarrow.
        from node.api.exclusions.resumption import resume

        await resume(self._session, name, version)

    async def verify(self, name: str | None = None, *, progress: Progress = no_progress) -> Verified:
        """Decrypt and verify every chunk of one data set, or of all. Also deletes orphaned chunks.

        A registered data set that the vault lacks is a problem too, unless it was removed. Without a name, this also
        verifies the vault's other encrypted files and its replicas, whose problems have an empty name.
        """
        from node.api.datasets.verification import verify_vault

        return await verify_vault(self._session, name, progress)

    @takes_accept
    async def extract(
        self,
        name: str,
        to: Path | str,
        *,
        version: int | None = None,
        accept: Sequence[str] = (),
        progress: Progress = no_progress,
    ) -> Extracted:
        """Decrypt a data set into the folder `to`. Another member's needs a grant for download that is in force."""
        vault = await self._session.vault()
        records, short_name = vault.records_of(name)
        selected = records.version(short_name, version)
        vault.require_usable(selected)
        await check_before_reading(self._session, selected, is_named=version is not None)
        await self._session.require_record("data-exported", **trail_fields(selected), to=Path.cwd() / to)
        files = await run_in_thread(
            lambda: vault.extract(selected, Path(to), progress_counter(progress, selected.plain_bytes))
        )
        return Extracted(selected.number, tuple(files))

    @takes_accept
    async def remove(
        self,
        name: str,
        *,
        version: int | None = None,
        with_derived: bool = False,
        ended: bool = False,
        accept: Sequence[str] = (),
    ) -> Removed:
        """Delete a version and its key from the vault, which ends every job, query and task on it at this member.

        Its ledger entry, its other versions, its grants and other members' replicas remain. If versions were derived
        from it, it raises `FindingError` until you choose: `with_derived` deletes them too, and accepting
        `removal-keeps-derived` keeps them. If the data set is already removed, `with_derived` deletes its descendants,
        and the result is that of the first.

        `ended` deletes all versions of another member's data set that it has retired or whose grant has ended, and
        those derived from them.
        """
        # Imported lazily: loads the catalogue of programs.
        from node.api.datasets.removal import remove, remove_ended

        if ended:
            return await remove_ended(self._session, name, version)
        return await remove(self._session, name, version, with_derived=with_derived)

    async def erase(self, name: str | None = None) -> Erased:
        """Delete the versions that opt-outs have retired: of a data set, its copies and its descendants, or of all.

        It needs no daemon, and cannot be undone. Check the result's `kept` and `unreachable`. See docs/opt-out.md.
        """
        # Imported lazily: loads the catalogue of programs.
        from node.api.exclusions.erasure import erase

        return await erase(self._session, name)

    async def list(self) -> builtins.list[ListedDataSet]:
        """List this member's data sets and the network's most recent ones, with their grants and downloads.

        In each entry, `here` lists this member's downloads of the data set.
        """
        client = self._session.client
        data_sets = await client.query(topics.SHARING, owner=self._session.settings.org)
        downloads = await client.arrivals()
        grants = await client.query(topics.GRANTS, org=self._session.settings.org)
        results = await run_in_thread(
            lambda: intermediates(Folder(self._session.folder), self._session.settings.org_id)
        )
        return [
            {
                **data,
                "intermediate_of": [result for result, steps in results.items() if data["data"] in steps],
                "here": [download for download in downloads if download["data"] == data["data"]],
                "grants": [grant for grant in grants if grant["data"] == data["data"]],
            }
            for data in data_sets
        ]
