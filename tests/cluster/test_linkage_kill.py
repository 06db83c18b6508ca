"""`kill -9` of each member in turn, while two real daemons match lists that take several messages."""

import asyncio

import pytest
from pyarrow import parquet

from node.api import Member
from node.edge.rpc import OperatorError, topics

pytestmark = [pytest.mark.tier("release"), pytest.mark.timeout(600)]

PERSONS = {"bank": range(9_000), "insurer": range(6_000, 15_000)}
WAIT_S = 240


def options(org):
    data = {"data_set": f"{org}/customers", "id_columns": ["nid"], "ids_max": 27_000}
    return data | {"name": "matched", "columns": ["person"]}


async def until(site, org, id_, holds):
    async with asyncio.timeout(WAIT_S):
        while True:
            try:
                async with site.client(org) as client:
                    linkage = await client.query(topics.LINKAGE, linkage=id_)
            except OperatorError:
                pass
            else:
                assert linkage["state"] not in ("failed", "exhausted"), linkage
                if holds(linkage):
                    return linkage
            await asyncio.sleep(0.05)


async def keys_of(site, org, folder):
    async with Member(site.folder(org), say=print) as member:
        await member.data.extract("matched", folder)
    (file,) = folder.iterdir()
    columns = parquet.read_table(file).to_pydict()
    return dict(zip(columns["person"], columns["linkage_key"], strict=True))


@pytest.mark.real_exec
async def test_a_match_equals_a_plain_join_although_both_daemons_are_killed(tools, tmp_path):
    site = tools.Site(tmp_path / "net", list(PERSONS))
    site.found("linkage")
    try:
        await site.start()
        for org, persons in PERSONS.items():
            file = tmp_path / f"{org}.csv"
            file.write_text("nid,person\n" + "".join(f"NID-{person:07},{person}\n" for person in persons))
            async with Member(site.folder(org), say=print) as member:
                await member.data.add(file, "customers", label="customers", purpose="tests")
        proposal = {"partner": "insurer", "purpose": "match", "fields": [{"label": "nid", "kind": "text"}]}
        async with site.client("bank") as client:
            proposed = await client.propose_linkage(proposal, options("bank"))
        await until(site, "insurer", proposed.id, lambda linkage: True)
        async with site.client("insurer") as client:
            await client.approve_linkage(proposed.transaction, options("insurer"))

        for attempts, org in enumerate(PERSONS, start=1):

            def is_midway(linkage, tested=9_000 * attempts):
                return linkage["permit"]["ids_tested"] == tested and linkage["progress"]

            await until(site, org, proposed.id, is_midway)
            site.kill(org)
            site.launch(org)
        done = [await until(site, org, proposed.id, lambda linkage: linkage["result"]) for org in PERSONS]
        bank, insurer = [await keys_of(site, org, tmp_path / f"{org}-matched") for org in PERSONS]
        libraries = [mapping.path for daemon in site.idle_daemons() for mapping in daemon.memory_maps()]
    finally:
        site.stop()

    assert [(each["result"]["shared"], each["permit"]["ids_tested"]) for each in done] == [(3_000, 27_000)] * 2
    assert bank == insurer
    assert libraries
    assert [path for path in libraries if "pyarrow" in path] == [], "only a worker parses tables"
    assert sorted(bank) == list(range(6_000, 9_000))
    logs = b"".join(path.read_bytes() for path in (tmp_path / "net").glob("*/*.log"))
    assert b"linkage done" in logs
    assert b"NID-" not in logs
