"""A private study on a daemon, from its draft to an amendment."""

import pytest

from node.api import InvalidArgument
from node.base.errors import ExplainedError
from tests.members.test_private_studies import ROWS, add_budgets, table_of
from tests.tools.study_cluster import study_cluster


async def test_a_draft_is_confirmed_proposed_and_amended(tmp_path):
    (table := tmp_path / "draft.csv").write_text(table_of("m1"))
    file = tmp_path / "study.toml"
    async with study_cluster(1) as net, net.cluster["m1"].connect() as m1:
        await add_budgets(net, tmp_path, unit="id")
        with pytest.raises(InvalidArgument, match="need --disclosure private"):
            await m1.studies.draft(table, epsilon=3)
        draft = await m1.studies.draft(table, owners=["m1"], disclosure="private", epsilon=3, unit="id")
        file.write_text(draft.text, encoding="utf-8")
        with pytest.raises(ExplainedError, match="set confirmed_public = true"):
            await m1.studies.propose(file)
        assert not await m1.studies.list()

        file.write_text(draft.text.replace("confirmed_public = false", "confirmed_public = true"), encoding="utf-8")
        study = (await m1.studies.propose(file)).id
        await m1.studies.approve(study, data_set="registry")
        with pytest.raises(ExplainedError, match="--data cannot add to it"):
            await m1.studies.amend(study, data=table)
        amended = await m1.studies.amend(study, derive=["decades = age / 10"], ranges=["decades=0,12"], epsilon=4)
        await m1.studies.approve(amended.id)
        result = (await m1.stats.count(where=["decades >= 5"], spend="100%")).json

        privacy = (await m1.studies.get(amended.id))["privacy"]
        assert (privacy["epsilon"], privacy["units"], privacy["remaining"]) == (4, ROWS // 2, 0)
        assert abs(result["rows"] - 45) < 8 * result["noise_std_error"]
