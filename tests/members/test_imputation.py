"""Multiple imputation on members' daemons."""

import asyncio

from node.analytics.spec.formula.models import cox_query, glm_query, with_options
from node.app.documents.result_page import verify_page
from node.core.permits import EgressPolicy
from tests.members.test_exact_studies import start_exact
from tests.members.test_web_studies import write_genesis
from tests.tools.study_cluster import WAIT_S, rows_of, study_cluster, write_rows


async def test_an_owner_restarts_with_the_same_imputations_and_its_policy_covers_the_sites_of_cox(tmp_path):
    async with study_cluster(3, analyst=False) as net:
        write_genesis(net.cluster)
        for org in net.owners:
            rows = [(age, score if age % 3 else "", *rest) for age, score, *rest in rows_of(org)]
            write_rows(net.cluster[org], rows)
        await start_exact(net, kinds=("cox", "glm"))
        plan, _ = net.plans[net.id]
        # By then, the log has sums of imputed values. A member refuses to repeat one with other words.
        hold = net.hold_sum("m2", skip=7)
        query = await net.ask(with_options(glm_query("disease ~ score", plan, family="binomial"), plan, impute=3))
        await net.cluster.until(hold.reached.is_set, WAIT_S)

        await net.cluster.kill("m2")
        await net.cluster.restart("m2")

        result = (await net.result(query))["result"]
        assert (result["rows"], result["imputation"]["columns"][0]["missing"]) == (210, 73)
        assert len({net.calls(org).data._rows.row_secret(query) for org in net.owners}) == 3
        async with net.cluster["m1"].connect() as m1:
            fit = await m1.stats.result(query.hex())
            await asyncio.to_thread(fit.save, tmp_path / "fit.html")
        assert verify_page(tmp_path / "fit.html", net.cluster.genesis).result | {"id": fit.id} == fit.json

        threshold = with_options(glm_query("age ~ I(score > mean(score))", plan, family="gaussian"), plan, impute=2)
        (column,) = (await net.result(await net.ask(threshold)))["result"]["imputation"]["columns"]
        assert (column["missing"], column["method"]) == (73, "logistic")

        net.calls("m3").data._egress = EgressPolicy(contributors_min=3)
        refused = await net.ended(
            await net.ask(with_options(cox_query("Surv(age, disease) ~ score", plan), plan, impute=3))
        )
        assert "Ask without `site`" in refused["reason"]
