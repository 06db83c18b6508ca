"""Query files as editors save them."""

from pathlib import Path

import pytest

from node.edge.databases import DatabaseError, read_query_file
from node.edge.databases.statement import single_statement


@pytest.mark.parametrize("encoding", ["utf-8", "utf-8-sig", "utf-16"])
def test_encodings_and_line_ends(tmp_path, encoding):
    (tmp_path / "q.sql").write_bytes("SELECT 'Zürich'\r\nAS a".encode(encoding))

    assert read_query_file(tmp_path / "q.sql") == "SELECT 'Zürich'\nAS a"


def test_unreadable_files(tmp_path):
    (tmp_path / "q.sql").write_bytes("SELECT 'Zürich'".encode("latin-1"))

    with pytest.raises(DatabaseError, match="save it as UTF-8"):
        read_query_file(tmp_path / "q.sql")
    with pytest.raises(DatabaseError, match=r"cannot read missing\.sql"):
        read_query_file(Path("missing.sql"))
    with pytest.raises(DatabaseError, match=r"cannot read the query file .*give the path"):
        read_query_file(Path("SELECT * FROM person"))


@pytest.mark.parametrize(
    ("dialect", "before", "statement", "after"),
    [
        ("mssql", ";", "WITH t AS (SELECT 1 AS [a;]]b]) SELECT * FROM t", ";"),
        ("mysql", "", r"SELECT 'it\'s;' AS `a;`", "; # it's done;"),
        ("oracle", "", "SELECT /*+ PARALLEL */ 'it''s;' AS a FROM dual", ";\n"),
        ("postgresql", "", r"(SELECT date'\' AS a$b$, $$;$$ AS c$b$)", "; /* a /* b */ c */"),
        ("sqlite", "/* a /* b */ ", "select 1", " -- no newline"),
    ],
)
def test_statement_is_cut_out(dialect, before, statement, after):
    assert single_statement(before + statement + after, dialect) == statement


@pytest.mark.parametrize(
    ("query", "message"),
    [
        ("-- nothing\n;", "empty"),
        ("\nSELECT 1;\nDELETE FROM visits", r"several statements \(the first ends in line 2\)"),
        ("DROP TABLE visits", "must be a SELECT"),
        ("SELECT 1 /* open", "not closed"),
        ("SELECT 1\0 WHERE false", "NUL"),
    ],
)
def test_other_text_is_rejected(query, message):
    with pytest.raises(DatabaseError, match=message):
        single_statement(query, "oracle")
