"""The `lepton network` commands that show the membership and vote on changes to it."""

import shutil
import sys
from collections.abc import Awaitable, Callable, Sequence
from functools import partial
from pathlib import Path
from typing import Annotated

import typer

from node.api import Member, NotAccepted, Question
from node.api.network import Vote
from node.api.shapes import Membership, Motion, Roster, Status
from node.app.daemon.joining.invites import ROSTER_FORMAT
from node.app.folder.settings import Folder
from node.app.text.motions import motion_key, motion_text
from node.app.text.presence import why_shut_out
from node.app.text.units import counted
from node.base.messages import Message
from node.cli.basics import (
    INTEGER_MAX,
    CommandError,
    Json,
    Yes,
    print_json,
    print_note,
    print_table,
    print_text,
    suggest,
)
from node.cli.common import call_member, outcome_json, print_receipt, publish, report, require_confirmation
from node.cli.networks.join import send_card
from node.cli.verbose import is_verbose
from node.edge.storage import read_card, readable_card
from node.ledger import protocol

PASSED = "The motion passed."
STATES = {"removed": "former member"}
"""The ledger has one state for a member that has left and one that was removed."""
CHANGES = {"removed": "leaves"}

Organisation = Annotated[str, typer.Argument(help="The organisation's name.")]
CodeUnasked = Annotated[bool, typer.Option("--yes", help="Without --code, show the code, but don't ask.")]
MotionId = Annotated[str, typer.Argument(help="The motion's id or a prefix of it, from `lepton network motions`.")]


def apply(
    context: typer.Context,
    out: Annotated[Path | None, typer.Option(help="Copy the card to this file.")] = None,
    to: Annotated[
        str | None, typer.Option(help="Send the card to a member at this host:port (its `join_listen` setting).")
    ] = None,
    member: Annotated[
        Path | None,
        typer.Option(
            help="The card file (public keys) of the member at --to, to verify its identity. Required with --to."
        ),
    ] = None,
    json: Json = False,
) -> None:
    """Apply to join a network by sending your card.

    Shows your card (public keys and addresses) and the next steps. If you have an invite, use `lepton network join`
    instead.

    Example: lepton network apply --out south.json
    """
    if (to is None) != (member is None):
        raise CommandError("--to and --member must be used together: pass the recipient's address and its card file")
    root: Path = context.obj.dir
    file = Folder(root).card
    fields = readable_card(read_card(file))
    if out is not None:
        if out.exists():
            raise CommandError(f"{out} already exists; choose another file with --out")
        shutil.copyfile(file, out)
        file = out
    reply = None if to is None or member is None else send_card(root, read_card(Folder(root).card), to, member)
    if json:
        print_json({**fields, "file": str(file), "answer": reply})
        return
    if reply is not None:
        print_text(reply)
    print_table(f"Card of {fields['org']}", ["field", "value"], list(fields.items()))
    print_text("Next steps:")
    print_text(f"1. Send {file} to a member, and confirm your organisation key over another channel.")
    print_text(f"2. That member opens a vote: {suggest('network admit elsewhere')} {file.name}")
    print_text(f"3. Get the network's genesis file and install it: {suggest('network install')} GENESIS")
    print_text(f"4. Start the daemon, which joins once you are admitted: {suggest('run')}")


def admit(
    context: typer.Context,
    card: Annotated[list[Path], typer.Argument(help="One or more applicants' names, or card files.")],
    code: Annotated[
        list[str] | None,
        typer.Option(help="The verification code that the applicant gave you. Repeat it for each, in the same order."),
    ] = None,
    yes: CodeUnasked = False,
    json: Json = False,
) -> None:
    """Vote to admit organisations.

    Get each one's verification code over another channel, such as a phone call. With --code, a card that has another
    code is refused. Without it, the command shows the codes, and in a terminal asks before it votes.

    A motion passes when more than two thirds of the members vote for it. Name all applicants in one command, so that
    none of them has to vote on the others. This member dials their addresses, and reports whether they answer.

    Example: lepton network admit east --code phtw-xkzt-qob3
    """
    confirm = partial(_show_codes, yes=yes, json=json)
    _vote_together(
        context, lambda member: member.network.admit_all(card, codes=code or None), as_json=json, confirm=confirm
    )


def suspend(context: typer.Context, org: Organisation, json: Json = False) -> None:
    """Vote to suspend a member.

    A suspended member cannot vote or connect until it is readmitted.

    Example: lepton network suspend south
    """
    _vote(context, lambda member: member.network.suspend(org), as_json=json)


def remove(context: typer.Context, org: Organisation, json: Json = False) -> None:
    """Vote to remove a member.

    Example: lepton network remove south
    """
    _vote(context, lambda member: member.network.remove(org), as_json=json)


def revoke(
    context: typer.Context,
    org: Organisation,
    key: Annotated[
        str, typer.Argument(help="The public key as shown on the card. For a TLS key, its `certificate_sha256`.")
    ],
    json: Json = False,
) -> None:
    """Vote to revoke a stolen key permanently.

    Revoking a node key suspends its owner until a new card is admitted.

    Example: lepton network revoke south 8a6f01c2d3e4f5061728394a5b6c7d8e9fa0b1c2d3e4f5061728394a5b6c7d8e
    """
    _vote(context, lambda member: member.network.revoke(org, key), as_json=json)


def replace(
    context: typer.Context,
    card: Annotated[Path, typer.Argument(help="The member's new card file, or its name if it has applied.")],
    code: Annotated[str | None, typer.Option(help="The verification code that the member gave you.")] = None,
    yes: CodeUnasked = False,
    json: Json = False,
) -> None:
    """Vote to replace a member's lost or stolen keys.

    The member creates the new card with `lepton keys reset` after a disk loss, and otherwise with `lepton keys rotate
    organisation --card-out FILE`. Get its verification code over another channel, such as a phone call: the card's
    holder gets all of the member's rights on the ledger. It gets a member's data only after that member's approver has
    confirmed the new keys with `lepton permit confirm`.

    Example: lepton network replace south-2.json --code phtw-xkzt-qob3
    """
    confirm = partial(_show_codes, yes=yes, json=json)
    vote = call_member(context.obj, lambda member: member.network.replace(card, code=code), json=json, confirm=confirm)
    _print_vote(vote, as_json=json, passed=PASSED)
    print_note(
        Message.of(
            "After the vote, each member's approver must confirm the new keys before that member shares data with "
            "their holder. To find them, run: {lepton permit list}"
        )
    )


def adopt(
    context: typer.Context,
    cel_version: Annotated[
        str, typer.Argument(help="The version of the access-rule evaluator (cel-expr-python) to switch to.")
    ],
    from_height: Annotated[int, typer.Option(min=1, max=INTEGER_MAX, help="The first height that uses the version.")],
    json: Json = False,
) -> None:
    """Vote to switch to another CEL version at a given height.

    CEL is the expression language of contracts. A member can vote on a block only if it has the CEL version for that
    height, so install the new version when the chain reaches the height, not before, and restart the daemon.

    Example: lepton network adopt 0.1.4 --from-height 250000
    """
    passed = (
        f"The motion passed: from height {from_height} on, contracts are evaluated with CEL {cel_version}.\n"
        f"At that height, each operator must install cel-expr-python {cel_version} and restart the daemon. "
        "A member cannot vote until it has done so."
    )
    _vote(
        context,
        lambda member: member.network.adopt(cel_version, from_height=from_height),
        as_json=json,
        passed=passed,
    )


def upgrade(
    context: typer.Context,
    to: Annotated[int | None, typer.Option(min=1, max=INTEGER_MAX, help="The protocol version to vote for.")] = None,
    json: Json = False,
) -> None:
    """Vote to upgrade the ledger's protocol version.

    Votes for the latest version that this Lepton supports, or first for an earlier one if other members are voting for
    it or run another release. Its contract rules apply once more than two thirds of the members have voted, and members
    whose Lepton doesn't support it then stop. An upgrade cannot be undone.

    Example: lepton network upgrade
    """
    version, vote = call_member(context.obj, lambda member: _vote_to_upgrade(member, to), json=json)
    if vote is not None:
        passed = f"The motion passed: the network now uses protocol version {version}."
        if version < protocol.LATEST:
            passed += f" Once all members support version {protocol.LATEST}, vote again."
        _print_vote(vote, as_json=json, passed=passed)
    elif json:
        print_json({"protocol": version, "accepted": False, "code": "not-newer"})
    else:
        print_text(f"The network already uses protocol version {version}. No vote is needed.")


def support(
    context: typer.Context,
    motion: Annotated[
        list[str], typer.Argument(help="One or more motions' ids or their prefixes, from `lepton network motions`.")
    ],
    json: Json = False,
) -> None:
    """Vote for open motions.

    Review them first with `lepton network motions --json`.

    Example: lepton network support 4f0c
    """
    _vote_together(context, lambda member: member.network.support_all(motion), as_json=json)


def withdraw(context: typer.Context, motion: MotionId, json: Json = False) -> None:
    """Withdraw your vote from an open motion.

    Example: lepton network withdraw 4f0c
    """
    publish(
        context.obj,
        lambda member: member.network.withdraw(motion),
        json=json,
        done=f"Withdrew your vote for motion {motion}.",
    )


def leave(
    context: typer.Context,
    yes: Annotated[bool, typer.Option("--yes", help="Do not ask for confirmation.")] = False,
    json: Json = False,
) -> None:
    """Leave the network.

    Waits until the others no longer need your vote. Keep the daemon running until then. To rejoin, the members must
    vote to admit you again.

    Example: lepton network leave --yes
    """
    done = "Leaving the network. To rejoin later, the members must vote to admit you again."
    publish(context.obj, lambda member: member.network.leave(), yes=yes, json=json, done=done)


def members(context: typer.Context, json: Json = False) -> None:
    """List the members.

    Also shows open motions, pending changes, members that signed conflicting messages, and the roster's code. Members
    that have the same code have the same names and organisation keys on their ledgers, and the same history up to the
    last change of the voters. With --verbose, it also shows each member's node key and card number, and the ledger's
    heights.

    Example: lepton network members
    """

    async def read(member: Member) -> tuple[Membership, Status]:
        return await member.network.members(), await member.status()

    membership, status = call_member(context.obj, read)
    if json:
        print_json({**membership, "roster": status.get("roster")})
        return
    if waiting := status.get("admission") or status.get("download") or why_shut_out(status):
        print_note(f"{waiting} This list may be out of date.")
    _print_members(membership)
    if contacts := [(m["org"], m["contact"]) for m in membership["members"] if m.get("contact")]:
        print_table("Contacts", ["organisation", "contact"], contacts)
    _print_motions(membership)
    if membership["waiting"]:
        changes = [(w["org"], CHANGES.get(w["change"], w["change"]), w["accepted"]) for w in membership["waiting"]]
        _print_with_details("Pending changes", ["organisation", "change"], ["accepted at height"], changes)
    if membership["faults"]:
        faults = [
            (f["org"], f"two {f['signed_twice']}s", f"{f['height']} / {f['round']}", f["reporter"], f["time"])
            for f in membership["faults"]
        ]
        columns = ["organisation", "signed", "height / round", "reported by", "time"]
        print_table("Members that signed conflicting messages", columns, faults)
    if (roster := status.get("roster")) is not None:
        _print_roster(roster)


def contact(
    context: typer.Context,
    text: Annotated[str, typer.Argument(help='One line of at most 200 characters. "" removes the contact.')],
    yes: Yes = False,
    json: Json = False,
) -> None:
    """Publish how the other members can reach your organisation.

    The text can never be erased from the ledger, so prefer an office to a person. `lepton network members` shows it.

    Example: lepton network contact "Research office, research@north.example"
    """
    done = "Published the contact." if text.strip() else "Removed the contact. Earlier blocks still have it."
    publish(context.obj, lambda member: member.network.publish_contact(text), yes=yes, json=json, done=done)


def motions(context: typer.Context, json: Json = False) -> None:
    """List the open motions and their votes.

    Example: lepton network motions
    """
    membership = call_member(context.obj, lambda member: member.network.members())
    if json:
        print_json(membership["motions"])
    elif membership["motions"]:
        print_text(
            f"{counted(len(membership['motions']), 'open motion')}. To vote, run: {suggest('network support')} MOTION"
        )
        _print_motions(membership)
    else:
        print_text("No open motions.")


def _print_members(membership: Membership) -> None:
    voters = sum(m["votes"] for m in membership["members"])
    print_text(f"{counted(voters, 'voting member')}. Decisions need {membership['quorum']}.")
    rows = [
        (
            m["org"],
            STATES.get(m["state"], m["state"]),
            m["tls_until"] + (" (expired)" if m["tls_over"] else ""),
            m["since"],
            m["sequence"],
            m["node_key"][:16],
        )
        for m in membership["members"]
    ]
    title = f"Members at height {membership['height']}" if is_verbose() else ""
    _print_with_details(title, ["organisation", "state", "TLS expiry"], ["since height", "card", "node key"], rows)


def _print_with_details(title: str, columns: list[str], details: list[str], rows: Sequence[Sequence[object]]) -> None:
    """Print a table whose last columns, `details`, need `--verbose`."""
    shown = columns + details if is_verbose() else columns
    print_table(title, shown, [row[: len(shown)] for row in rows])


def _print_motions(membership: Membership) -> None:
    rows = [
        (
            m["id"][:12],
            _describe_motion(m),
            f"{m['counted']} of {m['needed']}",
            ", ".join(m["supporters"]),
            m["until"] + (" (expired)" if m["run_out"] else ""),
        )
        for m in membership["motions"]
    ]
    if rows:
        print_table("Open motions", ["motion", "proposal", "votes", "supporters", "expires"], rows)


def _describe_motion(motion: Motion) -> str:
    """Summarize a motion, with what identifies its subject."""
    summary = motion_text(motion)
    if (key := motion_key(motion)) is not None:
        summary = f"{summary}, key {key[:16]}"
    return f"{summary}, verification code {code}" if (code := motion.get("code")) else summary


def _vote(
    context: typer.Context, vote: Callable[[Member], Awaitable[Vote]], *, as_json: bool, passed: str = PASSED
) -> None:
    """Cast a vote and print the tally, or `passed` if this vote decided the motion."""
    _print_vote(call_member(context.obj, vote, json=as_json), as_json=as_json, passed=passed)


def _show_codes(question: Question, *, yes: bool, json: bool) -> None:
    """Print the verification codes before a vote. Only a terminal asks, so that scripts need no option."""
    if sys.stdin.isatty() and not yes:
        require_confirmation(question, yes=False, json=json)
        return
    for note in question.notes:
        print_note(note)


def _vote_together(
    context: typer.Context,
    cast: Callable[[Member], Awaitable[list[Vote]]],
    *,
    as_json: bool,
    confirm: Callable[[Question], None] | None = None,
) -> None:
    """Cast one or more votes, and name the organisations that they have admitted."""

    async def cast_between_rosters(member: Member) -> tuple[Roster | None, list[Vote], Roster | None]:
        before = (await member.status()).get("roster")
        votes = await cast(member)
        return before, votes, (await member.status()).get("roster")

    before, votes, after = call_member(context.obj, cast_between_rosters, json=as_json, confirm=confirm)
    if len(votes) == 1:
        _print_vote(votes[0], as_json=as_json, passed=PASSED)
    elif as_json:
        print_json([outcome_json(vote.outcome) for vote in votes])
    else:
        _print_votes(votes)
    if as_json or before is None or after is None:
        return
    if admitted := [org for org in after["orgs"] if org not in before["orgs"]]:
        print_text(f"Admitted {', '.join(admitted)}. A new member starts voting once it has downloaded the ledger.")
        # The code is not printed, because it changes when they start voting.
        print_text(f"Then compare the roster code, which the daemon logs. To see it, run: {suggest('network members')}")


def _print_votes(votes: list[Vote]) -> None:
    for vote in votes:
        for note in vote.outcome.notes:
            print_note(note)
    pending = [vote.motion for vote in votes if vote.motion is not None]
    if passed := len(votes) - len(pending):
        print_text(f"{counted(passed, 'motion')} passed.")
    for motion in pending:
        tally = f"It has {motion['counted']} of {motion['needed']} votes."
        print_text(f"Voted for motion {motion['id'][:12]}: {_describe_motion(motion)}. {tally}")
    if pending:
        ids = " ".join(motion["id"][:12] for motion in pending)
        print_text(f"Other members vote with: {suggest('network support elsewhere')} {ids}")
    for vote in votes:
        print_receipt(vote.outcome)


def _print_roster(roster: Roster) -> None:
    print_text(f"Roster: {', '.join(roster['orgs'])}")
    print_text(f"Roster code: {roster['code']}")
    members = suggest("network members elsewhere")
    print_text(f"Compare both with the other members, for example by phone. They see them with: {members}")
    print_text(
        f"A code without {ROSTER_FORMAT} is from Lepton 0.8.0, and always differs. With that member, compare a recent "
        f"block's digest instead: {suggest('chain block')} HEIGHT"
    )


def _print_vote(vote: Vote, *, as_json: bool, passed: str) -> None:
    report(vote.outcome, as_json=as_json, done=passed if vote.motion is None else _tally(vote.motion))


def _tally(motion: Motion) -> str:
    """Say how many votes an open motion has, and how the other members vote for it."""
    short_id = motion["id"][:12]
    command = "upgrade" if motion["about"].get("protocol") == protocol.LATEST else f"support {short_id}"
    return (
        f"Voted for motion {short_id}: {_describe_motion(motion)}.\n"
        f"It has {motion['counted']} of {motion['needed']} votes. "
        f"Other members vote with: {suggest('network elsewhere')} {command}"
    )


async def _vote_to_upgrade(member: Member, version: int | None) -> tuple[int, Vote | None]:
    """Vote for a protocol version, and return it. If no upgrade is needed, return the network's version and no vote."""
    version = version or await member.network.upgrade_target()
    if (current := (await member.status())["protocol"]) >= version:
        return current, None
    try:
        return version, await member.network.upgrade(version)
    except NotAccepted as error:
        # Another member cast the deciding vote in the meantime.
        if error.outcome.code == "not-newer":
            return max(version, (await member.status())["protocol"]), None
        raise
