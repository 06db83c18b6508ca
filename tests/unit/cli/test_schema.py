"""Drafts of schemas."""

from node.cli.schema import new


def test_a_draft_that_names_rare_categories_is_for_its_owner_alone(tmp_path, capsys):
    rows = tmp_path / "rows.csv"
    rows.write_text("age,se\x1bx\n" + "1,f\n2,m\n" * 50 + "3,intersex\n")
    draft = tmp_path / "draft.toml"

    new(rows, draft)

    assert "intersex" in draft.read_text()
    assert draft.stat().st_mode & 0o777 == 0o600
    told = capsys.readouterr().out
    assert "se\N{REPLACEMENT CHARACTER}x. Add back those" in told
    assert "\x1b" not in told
