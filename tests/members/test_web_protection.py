"""A data-protection officer's work in the dashboard: audits, permits, opt-outs, lineage and linkages."""

import html
import json
import re

import pyarrow.parquet as pq
import pytest

from node.api import InvalidArgument
from node.api.arguments import parse_moment
from node.api.data_results import retired_text
from node.app.documents.auditfile import audit_in, check_readable, readable_audit
from node.app.folder.audit_trail import AuditTrail
from node.app.folder.users import Users
from node.app.folder.vaults import records_of
from node.app.text.timestamps import iso
from node.base.codec import encode
from node.edge.rpc.actor import Actor, acting_as
from node.ledger.audit import verify_audit
from node.ledger.contracts import access, rules
from node.ledger.contracts.agreements import Operation
from node.ledger.contracts.contract import view
from node.ledger.system import head
from node.testing.cluster import WAIT_S, Cluster
from node.web import pages
from tests.members.test_opt_out import owner
from tests.members.test_opt_out_elsewhere import share_held_keys
from tests.members.test_sharing_remotely import preset
from tests.members.test_stop_remains import command, joined
from tests.members.test_web import dashboard
from tests.members.test_web_access import signed_in
from tests.tools.linkage_members import BANK, INSURER, id_of, linkers
from tests.tools.monthly_linkage import MATCHED, monthly
from tests.tools.sharing import PURPOSE, add_rows, fetched, grant
from tests.tools.study_cluster import study_cluster

CHINESE = {"Accept-Language": "zh"}


@pytest.fixture(autouse=True)
def fresh_pages(monkeypatch):
    monkeypatch.setattr(pages, "FRESH_S", 0)


def text_of(page):
    """What a reader sees of a page's main content, without code and without the ledger's own English."""
    main = re.search(r"(?s)<main.*</main>", page)[0]
    prose = re.sub(r'(?s)<code.*?</code>|<span lang="en">.*?</span>', "|", main)
    return " ".join(html.unescape(re.sub(r"</?(?:span|a|strong)\b[^>]*>", "", prose)).split())


def visible(page):
    return " ".join(re.sub(r"<[^>]*>", " | ", text_of(page)).split())


def assert_chinese(page):
    assert re.findall(r"[A-Za-z]{2,} [A-Za-z]+ [A-Za-z]{2,}| --[a-z]+|lepton [a-z]+", visible(page)) == []


async def read(browser, path):
    """The English text of a page, which must also be wholly Chinese for a Chinese reader."""
    assert_chinese((await browser.open(path, **CHINESE))[2])
    status, _, page = await browser.open(path)
    assert status == 200, page
    return visible(page)


async def submit(browser, action, fields):
    """Submit a form and confirm it, in Chinese. Returns the text of the outcome."""
    status, _, question = await browser.open(f"/do/{action}", fields, **CHINESE)
    assert status == 200, visible(question)
    assert_chinese(question)
    seen = re.search(r'name="_seen" value="(\w+)"', question)[1]
    confirmed = [("_seen", seen), *dict(fields).items()]
    status, headers, outcome = await browser.open(f"/do/{action}", confirmed, **CHINESE)
    if status == 303:
        status, _, outcome = await browser.open(headers["Location"], **CHINESE)
    assert status == 200, visible(outcome)
    assert_chinese(outcome)
    return visible(outcome)


async def decide(member, method, call):
    """Submit a call on access rules as an operator does, so that the audit trail records it."""
    with acting_as(Actor("ann", "dashboard")):
        outcome = await member.up.backend.submit("rules", method, encode(call), WAIT_S)
    assert outcome.accepted, outcome.reason
    return outcome.transaction


def allowing(*names):
    return rules.RuleSet("open", names, (), (), rules.Otherwise(rules.Outcome.ALLOW, ""))


async def test_a_wrong_audit_filter_is_explained_on_its_form_and_permits_are_filtered(tmp_path):
    async with joined(tmp_path, 2) as (cluster, _), dashboard(cluster) as (m1, login, admin):
        persons = await grant(cluster, "m1/persons", "m2", Operation.DOWNLOAD)
        visits = await grant(cluster, "m1/visits", "m2", Operation.TRAIN)
        viewer = await signed_in(m1, login, "vic")

        for browser, query, error in (
            (admin, "data=persns", "no data or file persns"),
            (admin, "org=m9", "no organisation m9"),
            (admin, "person=nobody", "no person nobody"),
            (admin, "since=2027-02-30", "is not a date"),
            (viewer, "data=persns", "no data set m1/persns"),
            (viewer, "data=persons&since=2027-01-02&until=2027-01-01", "The period is empty"),
        ):
            assert error in await read(browser, f"/history/audit?{query}")
            page = (await browser.open(f"/history/audit?{query}"))[2]
            assert all(f'value="{value}"' in page for value in re.findall(r"=([^&]+)", query))

        refused = await cluster["m2"].submit("access", "grant", encode(access.Grant(persons)))
        await cluster.until_height(refused.height)
        await read(viewer, f"/history/blocks/{refused.height}")
        await read(viewer, f"/history/transactions/{refused.receipt.transaction.hex()}")

        page = (await admin.open("/permits?data=m1/visits&org=m2"))[2]
        assert (visits.hex() in page, persons.hex() in page) == (True, False)
        assert "No permit in force matches the filter" in await read(admin, "/permits?kind=job")
        await read(admin, "/permits?all=yes")
        await read(admin, f"/permits?id={persons.hex()}")


@pytest.mark.tier("release")
async def test_the_audit_of_a_period_has_its_grants_and_closed_rules_but_no_other_transaction(tmp_path):
    async with joined(tmp_path, 2) as (cluster, member), dashboard(cluster) as (m1, _, admin):
        earlier = await grant(cluster, "m1/persons", "m2", Operation.DOWNLOAD)
        await decide(m1, "deploy", rules.Deploy(allowing("persons", "visits")))
        start_ms = max(head(m1.up.store.state).time_ms, cluster.clock.now().wall_ms) // 1000 * 1000 + 1000
        await cluster.until(lambda: cluster.clock.now().wall_ms > start_ms)
        upgrade = await decide(m1, "upgrade", rules.Upgrade(allowing("visits"), 0))
        rule = next(permit for permit in await member.permits.list() if "version 2" in permit["title"])
        await read(admin, f"/permits?id={rule['id']}")
        await member.permits.stop(rule["id"])
        await cluster.until(lambda: rules.schedule_of(view(m1.up.store.state, rules.NAME), "m1/open").versions == 3)
        query = f"data=persons&since={iso(start_ms)}"

        page = visible((await admin.open(f"/history/audit?{query}"))[2])
        file = json.loads((await admin.open(f"/history/audit/file?{query}"))[2])

        assert "No grants" not in page
        assert "rules closed for: " in page, "in the trail"
        assert "this contract no longer covers the data set" in page, "in the ledger's report"
        assert [row["call"] for row in file["transactions"]] == ["rules.upgrade"], "the stop came after it was dropped"
        assert file["transactions"][0]["transaction"] == upgrade.hex()
        assert [use["basis"] for use in file["access"]] == [earlier.hex()]
        verify_audit(cluster.genesis, audit := audit_in(tmp_path, file))
        check_readable(tmp_path, file, audit)
        (whole,) = member.ledger.audit(data="visits")
        calls = [row["call"] for row in readable_audit(whole)["transactions"]]
        assert calls == ["sharing.register", "rules.deploy", "rules.upgrade", "rules.upgrade"], "the last is the stop"
        entries = (await member.audit.trail(data="visits", since=iso(start_ms)))["entries"]
        assert [entry["what"] for entry in entries] == ["Access rules set", "Permit stopped", "Access rules closed"]


@pytest.mark.tier("release")
async def test_an_amendment_without_this_member_is_no_use_of_its_data():
    async with study_cluster(2) as net, net.cluster["m1"].connect() as member:
        study = await net.start()
        await net.ended(await net.ask())
        await member.studies.allow_without(study.hex())
        await member.studies.withdraw(study.hex(), "No more.")
        await net.cluster.until_height(net.cluster["m1"].height)
        amendment = await net.start(amends=study, owners=("m2",))
        later = await net.ask()
        await net.ended(later)

        trail = await member.audit.trail(data="rows.csv")
        (audit,) = member.ledger.audit(org="m1")

        assert [use["queries"] for use in trail["summary"]] == [1]
        assert trail["entries"][-1]["event"] == "withdrew-from-study"
        transactions = {entry.transaction.id for block in audit.blocks for entry in block.entries}
        assert transactions.isdisjoint({amendment, later})


@pytest.mark.tier("release")
async def test_an_opt_out_from_a_shared_match_shows_everywhere_until_it_is_erased(tmp_path, monkeypatch):
    async with (
        linkers(tmp_path, ()) as net,
        owner(net.cluster[BANK]) as bank,
        dashboard(net.cluster, org=BANK) as (member, login, admin),
    ):
        share_held_keys(monkeypatch, member)
        linkage = await net.start("match")
        await net.until(linkage, "done")
        await net.cluster.until_height(member.height)
        granted = await grant(net.cluster, "bank/matched", INSURER, Operation.DOWNLOAD)
        assert (await fetched(net.cluster[INSURER], "bank/matched"))["state"] == "here"
        assert "before an opt-out" not in await read(admin, f"/linkages/{linkage.hex()}")

        await submit(admin, "data.exclude", {"name": "customers", "column": "nid", "ids[lines]": id_of(20)})

        matched = await bank.data.lineage("matched")
        (source,) = matched["sources"]
        assert (matched["version"], source["version"], source["replaced_by"]) == (2, 1, 2)
        retired = {
            "version": 1,
            "is_stored": True,
            "is_paused": False,
            "holders": [INSURER],
            "stated_deletion": [],
            "replicas": [],
        }
        assert matched["retired"] == [retired]
        assert (await bank.data.lineage("matched", version=1))["sources"][0]["is_retired"]
        assert retired_text(retired) in await read(admin, "/data/lineage?data=customers")
        page = await read(admin, "/data/lineage?data=matched")
        assert "bank/customers version 1 (after an opt-out, the rows are those of version 2)" in page
        assert "counts are from before an opt-out" in await read(admin, f"/linkages/{linkage.hex()}")
        overview = visible((await admin.open("/"))[2])
        assert "retired versions of matched" in overview
        assert "insurer gets version 2 of bank/matched only if you extend its grant" in overview
        await read(admin, f"/permits?id={granted.hex()}")
        await read(admin, "/history/audit?data=customers")

        approver = await signed_in(member, login, "ann", roles=["approver"])
        assert (await approver.open("/do/data.erase", {"name": "customers"}))[0] == 403
        assert "insurer" in await submit(admin, "data.erase", {"name": "customers"})

        assert (await bank.data.lineage("matched"))["retired"] == [{**retired, "is_stored": False}]
        assert [item["kind"] for item in await bank.inbox()] == ["version"]
        assert (await bank.data.lineage("customers"))["is_stored"]
        await submit(admin, "permits.confirm", {"permit": granted.hex(), "accept[]": "shows-who-left"})


@pytest.mark.tier("release")
async def test_a_source_is_stopped_through_its_join_and_the_lineage_shows_the_deletion(tmp_path, monkeypatch):
    async with joined(tmp_path, 2) as (cluster, member), dashboard(cluster) as (m1, _, admin):
        share_held_keys(monkeypatch, m1)
        granted = await grant(cluster, "m1/cohort", "m2", Operation.DOWNLOAD)
        await fetched(cluster["m2"], "m1/cohort")
        await member.data.exclude("persons", column="id", ids=[3])
        assert "m2 may have a copy" in await read(admin, "/data/lineage?data=cohort")
        choices = re.search(r'id="stopped-data".*?</select>', (await admin.open("/permits"))[2])[0]
        assert "m1/persons" in choices

        await submit(admin, "permits.stop_data", {"name": "m1/persons", "why": "over"})
        await cluster.until_height(m1.height)
        async with owner(cluster["m2"]) as recipient:
            await recipient.data.remove("m1/cohort")
        await cluster.until(lambda: access.deletion(m1.up.store.state, granted))

        page = await read(admin, "/data/lineage?data=cohort")
        assert "m2 signed a statement of deletion" in page
        assert "may have a copy" not in page


@pytest.mark.tier("release")
async def test_a_rebuild_that_needs_a_fetch_says_so_and_fetches(tmp_path, monkeypatch):
    async with joined(tmp_path, 2) as (cluster, member), dashboard(cluster) as (m1, _, admin):
        share_held_keys(monkeypatch, m1)
        await add_rows(cluster, "m2/labs", "id,level\n1,5\n2,6\n", tmp_path)
        await grant(cluster, "m2/labs", "m1", Operation.DOWNLOAD)
        await fetched(m1, "m2/labs")
        await add_rows(cluster, "m1/rooms", "id,room\n1,7\n2,8\n3,9\n", tmp_path)
        await member.data.join("rooms", "m2/labs", on="id", name="both", purpose=PURPOSE)
        await add_rows(cluster, "m2/labs", "id,level\n1,5\n2,6\n3,4\n", tmp_path)
        await cluster.until_height(cluster["m2"].height)

        assert (await member.data.lineage("both"))["update"] == {
            "fetches": ["m2/labs"],
            "linkages": [],
            "waits_for": [],
        }
        assert "must first fetch the new version of m2/labs" in await read(admin, "/data/lineage?data=both")
        assert "Fetch the data" in await read(admin, "/data/lineage?data=m2/labs")

        fetch = (await admin.open("/do/sharing.fetch", {"data": "m2/labs"}))[2]
        rebuild = await admin.confirmed("/do/data.rebuild", {"names": "m1/both", "relink": "yes"})
        assert "Fetch the latest version of m2/labs that your grant covers?" in fetch
        assert [arrival["version"] for arrival in await member.sharing.arrivals()] == [1]

        assert "3 行" in await submit(admin, "data.rebuild", rebuild)
        assert (await member.data.lineage("both"))["update"] is None

        received = records_of(m1.folder, "m1", "m2")
        received.mark_retired_by_owner(received.version("labs", 1))
        page = visible((await admin.open("/data"))[2])
        assert re.findall(r"Version (\d): here\s+\(retired\)", page) == ["1"]


@pytest.mark.tier("release")
async def test_an_exclusion_names_its_column_and_the_data_set_that_it_pauses(tmp_path, monkeypatch):
    async with Cluster(1, network="memory") as cluster, dashboard(cluster) as (m1, _, admin):
        share_held_keys(monkeypatch, m1)
        await add_rows(cluster, "m1/patients", "mrn,age\nN1,50\nN2,60\n", tmp_path)
        await add_rows(cluster, "m1/labs", "mrn,chol\nN1,200\nN3,210\n", tmp_path)
        fields = {"name": "patients", "column": "mrn", "ids[lines]": "n1"}

        question = visible((await admin.open("/do/data.exclude", fields, **CHINESE))[2])
        outcome = await submit(admin, "data.exclude", fields)

        assert "要按 mrn 列从 patients 中排除" in question
        assert "'n1' 对应 'N1'" in question
        assert "labs 中可能仍有这些人" in outcome
        assert "This data set is paused" in await read(admin, "/data/lineage?data=labs")
        assert "This data set is paused" not in await read(admin, "/data/lineage?data=patients")

        await press(admin, "/data/lineage?data=labs", "data.resume")

        assert "This data set is paused" not in await read(admin, "/data/lineage?data=labs")


@pytest.mark.tier("release")
async def test_an_approver_sees_what_a_stop_ends_and_is_offered_no_extension(tmp_path):
    async with joined(tmp_path, 2) as (cluster, _), dashboard(cluster) as (m1, login, admin):
        derived = await grant(cluster, "m1/cohort", "m2", Operation.DOWNLOAD)
        other = await grant(cluster, "m1/visits", "m2", Operation.DOWNLOAD)
        approver = await signed_in(m1, login, "ann", roles=["approver"])
        fields = {"name": "m1/persons"}

        question = visible((await approver.open("/do/permits.stop_data", fields))[2])

        assert re.search(rf"This ends grant {derived.hex()[:8]} \(download.*\) on m1/cohort", question)
        assert other.hex()[:8] not in question
        assert "/do/permits.confirm" in (await admin.open("/permits"))[2]
        assert "/do/permits.confirm" not in (await approver.open("/permits"))[2]
        assert "“Extend to the latest version” needs the role admin" in await read(approver, "/permits")

        await submit(approver, "permits.stop_data", fields)

        trail = (await admin.open("/history/audit", **CHINESE))[2]
        assert "<code>授权</code>" in trail
        assert not re.search("<code>(grant|download|stored for)", trail)


async def press(browser, path, action, **entries):
    """Submit a page's first form for an action with these entries, and confirm each question."""
    fields = dict(preset((await browser.open(path))[2], action)) | entries
    status, _, page = await browser.open(f"/do/{action}", fields)
    while 'class="answer"' in page:
        status, _, page = await browser.open(f"/do/{action}", preset(page))
    assert status in (200, 303), visible(page)


@pytest.mark.tier("release")
async def test_repeats_are_approved_and_a_match_is_linked_again_and_deleted_in_forms(tmp_path, monkeypatch):
    async with (
        monthly(tmp_path) as scene,
        dashboard(scene.net.cluster, org=BANK) as (bank, _, banker),
        dashboard(scene.net.cluster, org=INSURER) as (insurer, _, underwriter),
    ):
        await scene.sign()
        first = await scene.propose()
        choices = {"data_set": "insurer/customers", "id_columns[]": "nid", "columns[lines]": INSURER, "name": "matched"}
        repeats = {"ids_max": "1000", "repeat_under": scene.agreement.hex()}
        await press(underwriter, f"/linkages/{first.hex()}", "linkages.approve", **choices, **repeats)
        await scene.net.until(first, "done")
        await scene.net.cluster.until_height(insurer.height)
        await scene.join()
        await scene.add(BANK, range(40))
        share_held_keys(monkeypatch, bank)

        await press(banker, "/data/lineage?data=all", "data.rebuild")

        assert scene.joined() == {person: person if person >= 18 else None for person in range(40)}

        await press(banker, f"/data/lineage?data={MATCHED}", "data.remove", version="1", with_derived="yes")

        assert (await scene.bank.data.lineage(MATCHED))["version"] == 2
        with pytest.raises(InvalidArgument, match="version 1 of insurer/matched is not in your vault"):
            await scene.bank.data.lineage(MATCHED, version=1)


@pytest.mark.tier("release")
async def test_a_grant_is_extended_a_version_resumed_and_all_use_stopped_in_forms(tmp_path, monkeypatch):
    async with (
        Cluster(2, network="memory") as cluster,
        owner(cluster["m1"]) as member,
        dashboard(cluster) as (m1, login, admin),
    ):
        share_held_keys(monkeypatch, m1)
        for rows in ("key\n1\n2\n", "id\n3\n4\n"):
            await add_rows(cluster, "m1/patients", rows, tmp_path)
        granted = await grant(cluster, "m1/patients", "m2", Operation.DOWNLOAD)
        assert "<td>m2</td>" in (await admin.open("/data"))[2].partition('id="own"')[2]
        assert "m2" in (await command(cluster, "data", "list")).output.partition("grants")[0]

        await press(admin, "/permits", "permits.confirm", version="1")

        events = [entry["event"] for entry in (await member.audit.trail(data="patients"))["entries"]]
        assert events.count("permit-confirmed") == 1

        await member.data.exclude("patients", column="id", ids=[3])
        await press(admin, "/data/lineage?data=patients", "data.resume")

        retired = (await member.data.lineage("patients"))["retired"]
        assert [(each["version"], each["is_paused"]) for each in retired] == [(1, False), (2, False)]

        approver = await signed_in(m1, login, "ann", roles=["approver"])
        await press(approver, "/data/lineage?data=patients", "permits.stop_data")
        Users(m1.folder).remove("ann")

        assert (await member.permits.show(granted.hex()))["state"] == "stopped"
        entries = (await member.audit.trail(person="ann"))["entries"]
        assert "permit-stopped" in [entry["event"] for entry in entries], "a removed user can still be audited"


async def test_several_ids_on_one_line_stop_the_form_and_the_command(tmp_path, monkeypatch):
    async with Cluster(1, network="memory") as cluster, dashboard(cluster) as (m1, _, admin), owner(m1) as member:
        share_held_keys(monkeypatch, m1)
        await add_rows(cluster, "m1/patients", "mrn,age\nN1,50\nN2,60\nN3、N4,70\n", tmp_path)
        file = tmp_path / "ids.txt"
        file.write_text("N1、N2\n", "utf-8")

        for line in ("N1\N{FULLWIDTH COMMA}N2", "N8、N9", "N1, N2", "N9;N2"):
            fields = {"name": "patients", "column": "mrn", "ids[lines]": f"Doe, Jo\n{line}\nRoe, Al"}
            status, _, page = await admin.open("/do/data.exclude", fields, **CHINESE)
            assert (status, f"“{line}”不匹配任何行" in visible(page)) == (422, True)
        with pytest.raises(InvalidArgument, match="'N1、N2' matches no row, and seems to be several ids"):
            await member.data.exclude("patients", column="mrn", ids=file)

        excluded = await member.data.exclude("patients", column="mrn", ids=["N3、N4", "Doe, Jo"])

        assert (excluded.version, excluded.rows, excluded.unmatched) == (2, 1, ("Doe, Jo",))


@pytest.mark.tier("release")
async def test_a_join_and_a_copy_with_fewer_columns_are_made_in_forms(tmp_path, monkeypatch):
    async with Cluster(1, network="memory") as cluster, dashboard(cluster) as (m1, _, admin), owner(m1) as member:
        share_held_keys(monkeypatch, m1)
        await add_rows(cluster, "m1/wards", "id,ward,day\n1,7,1\n1,8,2\n2,9,1\n3,6,1\n", tmp_path)
        await add_rows(cluster, "m1/labs", "mrn,chol,seen\n1,200,1\n1,210,3\n2,220,2\n", tmp_path)
        fields = {"left": "wards", "right": "labs", "on": "id=mrn", "name": "both"}
        assert "/do/data.join" in (await admin.open("/data"))[2]

        for error, entries in (
            ("many-to-many", {}),
            ("neither table has a column", {"last": "date"}),
            ("Keep the earliest row by", {"first": "day", "last": "day"}),
            ("two different", {"right": "wards"}),
            ("Choose another name", {"name": "labs"}),
            ("check the columns of the join", {"on": "ward=chol"}),
        ):
            assert_chinese((await admin.open("/do/data.join", fields | entries, **CHINESE))[2])
            page = visible((await admin.open("/do/data.join", fields | entries))[2])
            assert (error in page, "--" in page) == (True, False), page

        question = (await admin.open("/do/data.join", fields | {"last": "seen", "how": "left"}))[2]
        assert "Rows derived from the sources: 4." in question
        assert "ward (integer)" in question
        joining = await submit(admin, "data.join", fields | {"last": "seen", "how": "left"})
        copying = await submit(admin, "data.drop_columns", {"table": "m1/both", "name": "few", "omit[]": "ward"})
        await member.data.exclude("wards", column="id", ids=[2])

        assert "both 的第 1 版" in joining
        assert "few 的第 1 版" in copying
        (file,) = (await member.data.extract("few", tmp_path / "out")).files
        assert pq.read_table(file).to_pydict() == {
            "id": [1, 1, 3],
            "day": [1, 2, 1],
            "chol": [210, 210, None],
            "seen": [3, 3, None],
        }


@pytest.mark.tier("release")
async def test_the_audit_page_shows_a_period_of_several_days_with_all_times_in_utc(tmp_path):
    async with Cluster(1, network="memory") as cluster, dashboard(cluster) as (m1, _, admin):
        await add_rows(cluster, "m1/rows", "age\n1\n", tmp_path)
        for moment in ("01T23:59:59", "02T00:00:00", "03T23:59:59", "04T00:00:00"):
            at_ms = parse_moment(f"2020-03-{moment}")
            AuditTrail(m1.folder).record("data-exported", actor=None, data="m1/rows", at_ms=at_ms)

        period = await read(admin, "/history/audit?data=rows&since=2020-03-02&until=2020-03-03")
        file = (await admin.open("/history/audit/trail.csv?data=rows&since=2020-03-02&until=2020-03-03"))[2]
        day = await read(admin, "/history/audit?data=rows&since=2020-03-03&until=2020-03-03")
        whole = (await admin.open("/history/audit?data=rows"))[2]

    assert re.findall(r"2020-03-(\d\d [\d:]+)", period) == ["03 23:59:59", "02 00:00:00"]
    assert sorted(re.findall(r"2020-03-(\d\d)T", file)) == ["02", "03"]
    assert re.findall(r"2020-03-(\d\d [\d:]+)", day) == ["03 23:59:59"]
    assert "sharing.register" in whole
    assert "<time" not in whole, "a script would show it in the reader's zone"
