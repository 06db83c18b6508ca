"""A trial of four unequal centres gets its first guarded Table 1 without a refusal or an edit."""

import asyncio
import json
import re
import shlex
from contextlib import AsyncExitStack, asynccontextmanager

import numpy as np
import pytest
from typer.testing import CliRunner

from node.cli.main import lepton
from node.testing.cluster import Cluster
from tests.tools.trial_rows import write_trial

pytestmark = pytest.mark.tier("release")

WAIT_S = 120
PATIENTS = {"m1": 413, "m2": 164, "m3": 22, "m4": 3}
HEADER = ("id", "age", "gender", "race", "aspirin", "stent_length", "rx", "outcome")
RARE_RACES = {"m1": ["pacific", "pacific", "inuit"], "m2": ["maori"], "m3": ["sami"], "m4": ["ainu"]}
TABLE = "stats table1 age gender race aspirin stent_length --by rx --json"


def patients(org):
    """With ids, missing values, one missing code, and levels that only a few patients of one centre have."""
    count, random = PATIENTS[org], np.random.default_rng(int(org[1:]))
    ages = random.integers(19, 80, count)
    races = random.choice(["white", "black", "asian"], count, p=[0.6, 0.25, 0.15]).tolist()
    races[: len(RARE_RACES[org])] = RARE_RACES[org]
    aspirin = random.choice(["0_no", "1_yes"], count, p=[0.8, 0.2]).tolist()
    if org == "m1":
        ages[7], aspirin[9] = 999, "NA_NA"
    return [
        (
            f"{org[1:]}{at:03}",
            ages[at],
            random.choice(["1_female", "2_male"]),
            races[at],
            aspirin[at],
            round(random.normal(6, 1.5), 1) if random.random() < 0.8 else "",
            ["0_placebo", "1_indomethacin"][at % 2],
            "1_yes" if random.random() < 0.2 else "0_no",
        )
        for at in range(count)
    ]


class Centres:
    def __init__(self, cluster):
        self.cluster = cluster
        self.commands = 0

    async def run(self, org, line, exit_code=0):
        """Run a command in a thread, because the members need this one."""
        words = ["--dir", str(self.cluster[org].folder.root), *shlex.split(line)]
        done = await asyncio.to_thread(CliRunner().invoke, lepton, words, env={"COLUMNS": "300"})
        assert done.exit_code == exit_code, done.output
        await self.cluster.until_height(self.cluster[org].height, WAIT_S)
        self.commands += 1
        return done

    async def propose(self):
        root = self.cluster["m1"].folder.root
        await self.run("m1", f"study new {root / 'rows.csv'} --out {root / 'study.toml'}")
        return id_in(await self.run("m1", f"study propose {root / 'study.toml'} --yes"))

    async def approve(self, study, orgs, data="--data rows.csv"):
        for org in orgs:
            await self.run(org, f"study approve {study} {data} --yes")


def id_in(done):
    return re.search(r"study approve (\w{8})", done.stdout)[1]


def json_in(done):
    """The members' log is captured too."""
    return json.JSONDecoder().raw_decode(done.stdout, re.search("^{", done.stdout, re.MULTILINE).start())[0]


@asynccontextmanager
async def centres():
    async with Cluster(list(PATIENTS), network="memory") as cluster, AsyncExitStack() as stack:
        for org in PATIENTS:
            await stack.enter_async_context(cluster[org].connect())
            write_trial(cluster[org].folder.root / "rows.csv", patients(org), HEADER)
        yield Centres(cluster)


def assert_describes_the_large_centres(table):
    rows = [row for org in ("m1", "m2", "m3") for row in patients(org)]
    variables = {variable["name"]: variable for variable in table["variables"]}
    races = dict(zip(variables["race"]["levels"], variables["race"]["overall"]["counts"], strict=True))
    assert table["rows"] == len(rows)
    assert np.isclose(variables["age"]["overall"]["mean"], np.mean([row[1] for row in rows if row[1] != 999]))
    assert races == {race: sum(row[3] == race for row in rows) for race in ("asian", "black", "white")} | {"(other)": 5}


async def test_the_first_table_takes_seven_commands_even_if_the_smallest_centre_takes_part():
    async with centres() as net:
        await net.approve(await net.propose(), PATIENTS)
        table = json_in(await net.run("m1", TABLE))

        assert net.commands == 7
        assert_describes_the_large_centres(table)
        assert "it has fewer than 5 in all" in " ".join(table["warnings"])
        for org in ("m2", "m3"):
            seen = (await net.run(org, "study show --json")).stdout + json.dumps(table)
            foreign = ["NA_NA", *(race for other, races in RARE_RACES.items() if other != org for race in races)]
            assert not [value for value in foreign if value in seen]


async def test_one_command_leaves_the_smallest_centre_out_and_one_permits_a_subgroup():
    async with centres() as net:
        first = await net.propose()
        await net.approve(id_in(await net.run("m1", "study amend --without m4 --yes")), ["m1", "m2", "m3"])
        table = json_in(await net.run("m1", TABLE))

        assert (net.commands, table["excluded"]) == (7, 0)
        assert_describes_the_large_centres(table)

        model = "stats glm 'outcome ~ rx' --family binomial --json"
        refusal = str((await net.run("m1", f"{model} --where 'age >= 50'", exit_code=1)).exception)
        amendment = await net.run("m1", re.search("study amend .*", refusal)[0])
        # An amendment that names an earlier version keeps the changes of the later ones, even of one that waits.
        further = await net.run("m1", f"study amend {first} --derive 'decades = age / 10' --yes")
        assert f"This builds on amendment {id_in(amendment)}" in further.output
        await net.approve(id_in(further), ["m1", "m2", "m3"], data="")
        fit = json_in(await net.run("m1", f"{model} {re.search(r'--cohort \w+', refusal)[0]}"))

        assert fit["rows"] == sum(50 <= row[1] < 999 for org in ("m1", "m2", "m3") for row in patients(org))
