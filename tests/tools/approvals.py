"""Puts a member's records of approvals into the states that backups and earlier releases leave."""

import json
import tempfile
from dataclasses import asdict, replace
from functools import partial
from pathlib import Path

from node.app.consent.datasets.permit_status import permit_status
from node.app.consent.datasets.status import Statuses
from node.app.consent.entries.approvals import last_permit, options_of, with_options
from node.app.consent.lifecycle.gate import Gate
from node.app.consent.lifecycle.store import journal_of
from node.app.folder.settings import Folder
from node.core.permits import Kind
from node.core.permits.egress import NO_LIMITS


def gate_of(org, folder, clock, state):
    status_of = partial(permit_status, Statuses(folder, org, state))
    return Gate(org, journal_of(folder), NO_LIMITS, clock, lambda org: None, b"secret", status_of)


def approvals_of(folder):
    return journal_of(folder).read().permits(Kind.JOB, Kind.STUDY, stopped=True)


def lose_approval(folder, id_):
    """Replace the journal with one that lacks a job or study, as a backup from before its approval does."""
    journal = journal_of(folder).read()
    names = [permit.name for permit in journal.permits(stopped=True) if permit.name != last_permit(journal, id_).name]
    with tempfile.TemporaryDirectory(dir=folder.root.parent) as root:
        backup = Folder(Path(root))
        journal_of(backup).append(*(entry for name in names for entry in journal.history(name)))
        backup.permits.replace(folder.permits)


def change_hints(folder, id_, read_as):
    """Give an approval hints that only an earlier release would have accepted."""
    permit = last_permit(journal_of(folder).read(), id_)
    options = options_of(permit)
    selection = replace(options.selection, read_as=read_as)
    journal_of(folder).append(with_options(permit, replace(options, selection=selection)))


def write_released(folder, name, selection, **fields):
    """Write the record of 0.4.0. That of 0.5.0 has `matching=2`."""
    folder.approvals.mkdir(parents=True, exist_ok=True)
    (folder.approvals / f"{name}.json").write_text(json.dumps(asdict(selection) | fields, default=bytes.hex))


async def pending_at(member):
    """The metrics' counts of the decisions that wait at a running member."""
    return await member.up.backend.inbox_counts()
