"""SPSS, Stata and SAS files as registered data sets."""

from unittest.mock import AsyncMock

import polars as pl
import pyreadstat
import pytest

from node.api import InvalidArgument
from node.api.session import Session
from node.testing.cluster import Cluster


async def test_add_before_protocol_3_says_how_to_convert(tmp_path, monkeypatch):
    # Members in this process have no key files.
    monkeypatch.setattr(Session, "vault", AsyncMock())
    pyreadstat.write_sav(pl.DataFrame({"age": [61]}), tmp_path / "rows.sav")

    async with Cluster(2, network="memory", protocol=2) as cluster, cluster["m1"].connect() as member:
        with pytest.raises(InvalidArgument, match=r"needs protocol version 3.*lepton data convert .*rows\.parquet"):
            await member.data.add(tmp_path / "rows.sav", "rows", label="Rows", purpose="research")
