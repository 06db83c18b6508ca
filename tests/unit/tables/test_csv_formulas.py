"""Results are escaped without pyarrow, and tables with it."""

import pyarrow as pa
from hypothesis import given
from hypothesis import strategies as st

from node.base.csv_formulas import escape_formula
from node.tables.formulas import escape_formulas

PIECES = st.sampled_from([*"=+-@\uff1d'\"; \t\r\n1.e%a", "inf", "INF", "\u0131nf"])


@given(st.lists(st.lists(PIECES, max_size=6).map("".join), min_size=1, max_size=50))
def test_single_texts_are_escaped_like_columns(texts):
    assert [escape_formula(text) for text in texts] == escape_formulas(pa.array(texts))[0].to_pylist()
