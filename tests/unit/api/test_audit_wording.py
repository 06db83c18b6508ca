from types import SimpleNamespace

from node.api.oversight.audit_wording import display_text
from node.app.documents.auditfile import not_proven


def test_every_limitation_of_an_audit_has_display_wording():
    pruned, windowed, uncounted, outside = map(display_text, not_proven(SimpleNamespace(base=120, is_windowed=True)))

    assert pruned.startswith("anything before block 120.")
    assert windowed == "anything before or after the requested time range."
    assert uncounted.endswith("compare with another member's audit.")
    assert outside.startswith("what recipients did with the data")


def test_other_texts_are_unchanged():
    assert display_text("grants") == "grants"
