"""A prompt that publishes names the members that will read it without taking part."""

from node.api import Question, Review
from node.base.messages import has_code
from node.testing.cluster import Cluster


def readers(question):
    return [note.fields["readers"] for note in question.notes if has_code(note, "read-by-others")]


async def test_only_questions_that_publish_name_the_other_members():
    questions = []
    review = Review("job", (("Purpose", "research"), ("Who sees it", "The participants.")), (), ())
    async with Cluster(3, network="memory") as cluster, cluster["m1"].connect(confirm=questions.append) as member:
        await member.network.publish_contact("the data office")
        member._session.confirm(Question(review=review, parties=("m2",)))
        member._session.confirm(Question((("data", "m1/rows"),), parties=("m2", "m3")))
        member._session.confirm(Question(words="Delete it?"))

    assert [readers(question) for question in questions] == [["m2, m3"], ["m3"], [], []]
    assert dict(questions[1].review.summary) == {
        "Purpose": "research",
        "Who sees it": f"The participants. {questions[1].notes[0]}",
    }
