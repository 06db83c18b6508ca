"""What stops an act, and what accepts it."""

import asyncio
import io

import pytest

from node.base.findings.acceptance import ACCEPTED, FindingError, accepting, require_accepted
from node.base.findings.catalog import DECLARATIONS
from node.base.findings.declaration import Outcome
from node.base.message_layouts import pack, unpack
from node.base.messages import Message, Remedy, is_warning
from node.base.sandbox.framing import HEADER_BYTES_MAX, frame_head, read_request


def excluded(column):
    return Message.finding("ids-excluded-elsewhere", "{column} has excluded ids", column=column)


def any_with(outcome):
    code = next(code for code, declaration in DECLARATIONS.items() if declaration.outcome is outcome)
    return Message.finding(code, "found")


def error_of(notes, accept=()):
    with pytest.raises(FindingError) as raised, accepting(accept):
        require_accepted(notes)
    return raised.value.message


def test_the_error_names_every_cause_and_the_narrowest_acceptances():
    message = error_of(["routine", excluded("mrn"), "north: " + excluded("a: b")])

    assert message.splitlines() == [
        "mrn has excluded ids",
        "north: a: b has excluded ids",
        "To go on regardless, add --accept ids-excluded-elsewhere:mrn --accept 'ids-excluded-elsewhere:a: b'",
    ]
    assert (message.code, message.severity) == ("ids-excluded-elsewhere", "error")
    assert message.remedies[1] == Remedy("accept", "ids-excluded-elsewhere:a: b")


def test_a_column_is_accepted_alone_and_a_code_covers_all_columns():
    notes = [excluded("mrn"), excluded("nhs")]

    message = error_of(notes, ["ids-excluded-elsewhere:mrn"])
    with accepting(["ids-excluded-elsewhere"]):
        require_accepted(notes)

    assert message.remedies == (Remedy("accept", "ids-excluded-elsewhere:nhs"),)


def test_a_finding_still_stops_after_it_was_stored():
    assert error_of([unpack(pack(excluded("mrn")))]).code == "ids-excluded-elsewhere"


def test_a_finding_still_stops_if_a_worker_has_no_room_for_the_layouts_of_its_other_notes():
    routine = [Message.note("routine", "{column}", column=number) for number in range(HEADER_BYTES_MAX // 30)]

    header, _ = read_request(io.BytesIO(frame_head({"notes": [*routine, excluded("mrn")]}, [])))

    assert type(header["notes"][0]) is str
    assert error_of(header["notes"]).remedies == (Remedy("accept", "ids-excluded-elsewhere:mrn"),)


def test_text_that_looks_like_a_finding_stops_nothing():
    require_accepted([str.__str__(excluded("mrn"))])


@pytest.mark.parametrize("outcome", [Outcome.REPAIRS, Outcome.INFORMS, Outcome.DETAIL])
def test_other_outcomes_stop_nothing_and_only_information_is_a_warning(outcome):
    finding = any_with(outcome)

    require_accepted([finding])

    assert is_warning(finding) == (outcome is Outcome.INFORMS)


def test_a_refusal_offers_no_acceptance_and_takes_none():
    refusal = any_with(Outcome.REFUSES)

    assert error_of([excluded("mrn"), refusal]).remedies == ()
    assert "cannot be accepted" in error_of([refusal], [refusal.code])


@pytest.mark.parametrize(
    ("acceptance", "reason"),
    [
        ("offer-witout-sandbox", "did you mean offer-without-sandbox?"),
        ("", "there is no finding ''"),
        ("offer-without-sandbox:age", "by its code alone"),
        ("ids-excluded-elsewhere:a\nb", "no control characters"),
    ],
)
def test_an_invalid_acceptance_is_an_error(acceptance, reason):
    assert reason in error_of([], [acceptance])


def test_a_column_whose_name_cannot_be_typed_is_accepted_by_the_code():
    assert error_of([excluded("a\nb")]).remedies == (Remedy("accept", "ids-excluded-elsewhere"),)


async def test_an_acceptance_belongs_to_one_call():
    entered = asyncio.Event()
    checked = asyncio.Event()

    async def accepting_call():
        with accepting(["offer-without-sandbox"]):
            entered.set()
            await checked.wait()
            return await asyncio.to_thread(ACCEPTED.get)

    async def other_call():
        await entered.wait()
        checked.set()
        return ACCEPTED.get()

    assert await asyncio.gather(accepting_call(), other_call()) == [{"offer-without-sandbox"}, set()]
