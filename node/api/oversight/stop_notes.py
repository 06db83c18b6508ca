"""Says what a stop or a deletion leaves: keys that members already hold, other data sets, and sent files."""

from collections.abc import Collection, Iterator

from node.app.consent.datasets.whereabouts import Attachment, Whereabouts
from node.app.consent.entries.shown import Shown
from node.app.consent.lifecycle.further_stops import requesters, uses_in_force
from node.app.consent.lifecycle.key_holders import key_holders
from node.app.consent.lifecycle.overview import label_of
from node.base.messages import Message
from node.core.permits import Journal, Kind, Permit


def held_keys(shown: Shown, data_sets: Collection[str], members: Collection[str] = ()) -> Iterator[str]:
    """Who holds keys of these data sets, and which keys these members hold."""
    for data, orgs in sorted(key_holders(shown).items()):
        for org in sorted(orgs):
            if data in data_sets or org in members:
                yield Message.note(
                    "key-held",
                    "{org} already holds a key of {data}. Neither that nor the rows that it has fetched can be "
                    "recalled.",
                    org=org,
                    data=data,
                )


def former_holder(org: str) -> str:
    """Why releasing a replica may not delete it."""
    return Message.finding(
        "replica-holder-gone",
        "{org} is no longer a member, so its daemon may never see this. Ask it to delete the replica, which Lepton "
        "no longer lists.",
        org=org,
    )


def sent_files(places: Whereabouts) -> Iterator[str]:
    """The tasks and jobs that have these rows among their files."""
    for attachment in places.attachments:
        data, permit = attachment.data, attachment.permit
        if permit.name.kind is Kind.TASK:
            yield Message.finding(
                "task-has-copy",
                "Task {id} was given a copy of {data} as a file, which any member that ran it has received.{local}",
                id=permit.name.subject[:12],
                data=data,
                local=_local_copy(attachment),
            )
        else:
            yield Message.finding(
                "job-has-copy",
                "Job {id} shares a copy of {data} as a file, which {orgs} may have received.",
                id=permit.name.subject[:12],
                data=data,
                orgs=", ".join(permit.orgs),
            )


def _local_copy(attachment: Attachment) -> str:
    if attachment.is_running_task:
        return Message.note(
            "task-needs-copy",
            " It stays in your member's tasks folder while the task runs. To end it, run: {lepton task stop} {id}",
            id=attachment.permit.name.subject[:12],
        )
    if attachment.leftovers:
        return Message.note(
            "task-left-copy",
            " It is still in your member's tasks/inputs folder. A running daemon deletes it when the task can no "
            "longer be retried. After an opt-out, {lepton data erase} deletes it at once.",
        )
    return ""


def derived_access(shown: Shown, places: Whereabouts, now_ms: int) -> Iterator[str]:
    """The permits in force on the other data sets that have these rows, and how to end each."""
    for data in places.others:
        for permit in uses_in_force(shown.journal, data, now_ms):
            orgs = [org for org in permit.orgs if org != shown.org] or [shown.org]
            if permit.name.kind is Kind.RULE:
                orgs = requesters(shown.journal, permit, data)
            if orgs:
                yield Message.finding(
                    "derived-use-remains",
                    "{data} shares rows with {sources}, and its {permit} for {orgs} is still in force. To end it, "
                    "run: {lepton permit stop} {id}",
                    data=data,
                    sources=", ".join(places.named),
                    permit=label_of(permit.name),
                    orgs=", ".join(orgs),
                    id=permit.name.id[:12],
                )


def further_stops(journal: Journal, permits: Collection[Permit]) -> Iterator[str]:
    """What a command has stopped without being given its id. A bar matters only where a rule is in force."""
    ruled = {data for rule in journal.permits(Kind.RULE) for data in rule.data}
    for permit in permits:
        data = ", ".join(permit.data)
        if permit.name.kind is not Kind.AUTOMATIC:
            yield Message.note(
                "derived-stopped",
                "Stopped {permit} on {data}.",
                permit=label_of(permit.name),
                data=data or Message.of("a copy"),
            )
        elif data in ruled:
            yield Message.note(
                "recipient-barred", "{org} is barred from automatic grants of {data}.", org=permit.orgs[0], data=data
            )


def revocation(grant: Permit) -> str:
    """Why the stop of a member has revoked one of its grants."""
    return Message.finding(
        "keyed-grant-revoked",
        "This also revokes {grant} for {data}, because {org} holds a key and could fetch from a replica. The "
        "revocation is public and final: all members see it, and undoing the stop does not restore the grant.",
        grant=label_of(grant.name),
        data=grant.data[0],
        org=grant.orgs[0],
    )
