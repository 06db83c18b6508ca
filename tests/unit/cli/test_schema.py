"""Drafts of schemas."""

from typer.testing import CliRunner

from node.cli.main import lepton


def test_a_draft_that_names_rare_categories_is_for_its_owner_alone(tmp_path):
    rows = tmp_path / "rows.csv"
    rows.write_text("age,se\x1bx\n" + "1,f\n2,m\n" * 50 + "3,intersex\n")
    draft = tmp_path / "draft.toml"

    told = CliRunner().invoke(lepton, ["schema", "new", str(rows), "--out", str(draft)]).stdout

    assert "intersex" in draft.read_text()
    assert draft.stat().st_mode & 0o777 == 0o600
    assert "se\N{REPLACEMENT CHARACTER}x. Add back those" in told
    assert "\x1b" not in told
