"""The dashboard reads people's files as they save them, and gives predictions back in the same form."""

import asyncio
import html
import io
import re
from urllib.request import Request, urlopen

import openpyxl
import pytest

from node.api import Member
from node.web import uploads
from node.web.i18n import COOKIE
from tests.members.test_web import approve_job
from tests.members.test_web_modelling import (
    RECIPE,
    STORED,
    download_link,
    job_file,
    job_text,
    member_with_rows,
    submit,
    trained,
)
from tests.members.test_web_roles import upload

RELEASE = pytest.mark.tier("release")
DESCRIPTION = {"label": "Visits", "purpose": "tests", "_back": "/data"}
VISITS = "病区,seen,age\n" + "".join(f"内科,0{1 + at % 9}/02/2024,{30 + at}\n" for at in range(12))


def workbook(**sheets):
    book = openpyxl.Workbook()
    book.remove(book.active)
    for name, rows in sheets.items():
        sheet = book.create_sheet(name)
        for row in rows:
            sheet.append(row)
    book.save(file := io.BytesIO())
    return file.getvalue()


def words(page):
    """What a reader sees of a page, without code and a job file."""
    visible = re.sub(r"<(textarea|code|script|head|header)\b.*?</\1>", " ", page, flags=re.S)
    return html.unescape(re.sub("<[^>]*>", " | ", visible))


def english(page):
    return re.findall(r"[A-Za-z]{2,} [a-z]{2,} [a-z]{2,}[^|]*|--[a-z]+", words(page))


def offered_hints(page):
    return re.findall(r'<input type="(?:checkbox|radio)" name="read_as\[\]" value="(.*?)"', page)


async def download(user, page):
    headers = {"Cookie": "; ".join(map("=".join, user.cookies.items()))}
    request = Request(f"http://{user.address}{download_link(page)}", headers=headers)

    def read():
        with urlopen(request, timeout=20) as reply:
            return reply.read()

    return await asyncio.to_thread(read)


@pytest.mark.tier("ci")
async def test_each_advised_hint_is_a_control_and_the_owner_confirms_the_rows_and_the_version(tmp_path):
    async with member_with_rows(tmp_path) as (cluster, _, admin, _), Member(cluster["m1"].folder.root) as client:
        admin.cookies[COOKIE] = "zh"
        token = await upload(admin, "visits.csv", VISITS.encode("gbk"))
        fields = [*DESCRIPTION.items(), ("name", "patients"), ("path@", token)]
        pages = []
        for answer in (("read_as[]", "encoding=gb18030"), ("read_as[]", "day-first")):
            pages.append((await admin.open("/do/data.add", fields))[2])
            assert f'value="{answer[1]}"' in pages[-1]
            fields.append(answer)
        question = (await admin.open("/do/data.add", fields))[2]
        await admin.open("/do/data.add", [*fields, ("_seen", re.search(r'name="_seen" value="(\w+)"', question)[1])])
        book = workbook(Old=[["age", "ward"], [1, "a"], [2, "b"]], New=[["age", "ward"], *[[3, "c"]] * 3])
        fields = {**DESCRIPTION, "name": "book", "path@": await upload(admin, "book.xlsx", book)}
        admin.cookies[COOKIE] = "en"
        first = words((await admin.open("/do/data.add", fields))[2])
        second = words((await admin.open("/do/data.add", fields | {"read_as[=sheet]": "New"}))[2])
        latest = (await client._session.vault()).records.version("patients")

    assert "已从 visits.csv 读取 12 行" in question
    assert "patients 已存在" in question
    assert [english(page) for page in pages] == [[], []]
    assert (latest.number, [column.name for column in latest.columns]) == (2, ["病区", "seen", "age"])
    assert ("also has 'New'" in first, "book.xlsx: 2." in first, "exists already" in first) == (True, True, False)
    assert ("also has" in second, "book.xlsx: 3." in second) == (False, True)


@RELEASE
async def test_predictions_depend_neither_on_the_role_nor_on_the_format_and_come_back_in_it(tmp_path):
    rows = "age,sex,ill\n" + "".join(
        f"{20 + at % 60},{at % 2},{int(at % 60 + at % 2 * 20 > 40)}\n" for at in range(300)
    )
    sex = {"kind": "categorical", "name": "sex", "categories": ["0", "1"], "open": True}
    async with member_with_rows(tmp_path) as (cluster, _, admin, ann):
        (cluster["m1"].folder.root / "data/rows.csv").write_text(rows + "999,0,1\n")
        file = job_file(tmp_path, columns=[*RECIPE["columns"], sex])
        job = await trained(cluster, file, missing=["age=999", "age=777"])

        async def predict(user, name, content, **fields):
            fields |= {"model": job, "upload@": await upload(user, name, content)}
            return (await user.open("/do/models.predict_here", fields))[2]

        commas = "age,sex,case_id\n50,0,甲\n999,1,乙\n,1,=丙\n"
        expected = (await download(admin, await predict(admin, "a.csv", commas.encode()))).decode()
        ann.cookies[COOKIE] = "zh"
        semicolons = "age;sex;case_id\n50,0;0,0;甲\n999;1,0;乙\n;1,0;=丙\n".encode("gbk")
        page = await predict(ann, "a.csv", semicolons, **{"read_as[=encoding]": "gb18030"})
        actual = (await download(ann, page)).decode("gbk")
        book = workbook(Rows=[["id", "age", "sex"], ["007", 50, 0], ["008", 999, 1]])
        sheet = openpyxl.load_workbook(io.BytesIO(await download(ann, await predict(ann, "a.xlsx", book)))).active
        suspected = await predict(ann, "a.csv", "age,sex\n50,0\n-99,1\n61,1\n")

    risks = [float(line.split(",")[3]) for line in expected.splitlines()[1:]]
    assert risks[0] != risks[1] == risks[2]
    assert [float(line.split(";")[3].replace(",", ".")) for line in actual.splitlines()[1:]] == risks
    assert actual.splitlines()[3].startswith(";1,0;'=丙;0,")
    assert re.search("<th>case_id</th>.*<td>甲</td>", page, re.S)
    assert (re.findall(r"\b(?:777|999)\b", words(page)), english(page)) == ([], [])
    assert [row[0] for row in sheet.values] == ["id", "007", "008"]
    assert [row[3] for row in list(sheet.values)[1:]] == pytest.approx(risks[:2], abs=1e-6)
    assert re.findall(r'type="radio" name="_either:age=-99" value="(\w+)"', suspected) == ["missing", "real"]
    assert english(suspected) == []


@RELEASE
async def test_an_approval_accepts_the_encoding_that_it_offers(tmp_path):
    async with member_with_rows(tmp_path) as (cluster, _, admin, _), Member(cluster["m1"].folder.root) as client:
        job = (await client.jobs.propose(job_file(tmp_path))).id
        fields = {"job": job, "data@": await upload(admin, "rows.csv", STORED.replace("secret", "内科").encode("gbk"))}

        refused = (await approve_job(admin, fields))[2]
        approved = (await approve_job(admin, fields | {"read_as[]": "encoding=gb18030"}))[2]

    assert "encoding=gb18030" in offered_hints(refused)
    assert "<h1>Approved Illness</h1>" in approved
    assert "--" not in words(refused) + words(approved)


@RELEASE
async def test_a_draft_offers_the_other_sheet_and_is_chinese_without_options(tmp_path):
    header = ["patient_id", "age", "admitted_date", "grade", "constant", "flag", "status", "zip", "ill"]
    rows = [
        [f"P{at}", 999 if at % 40 == 0 else 20 + at % 61, 45000 + at * 7 % 300, at % 4, 1, at % 5 // 4]
        for at in range(400)
    ]
    rows = [[*row, f"s{at % 3 // 2}", 10_000 + at % 7, at % 3 // 2] for at, row in enumerate(rows)]
    book = workbook(Legend=[["name", "meaning"], ["a", "b"], ["c", "d"]], Cases=[header, *rows])
    async with member_with_rows(tmp_path) as (_, _, _, ann):
        ann.cookies[COOKIE] = "zh"
        form, legend = await submit(ann, {"upload@": await upload(ann, "cases.xlsx", book)})
        form["read_as[=sheet]"] = "Cases"
        _, cases = await submit(ann, form)
        _, chinese = await submit(ann, form | {"label": "ill"})
        ann.cookies[COOKIE] = "en"
        review = (await ann.open(f"/jobs/new/{form['draft']}/review"))[2]

    assert ("'Cases'" in words(legend), '<option value="ill"' in legend) == (True, False)
    assert '<option value="ill"' in cases
    assert [english(page) for page in (legend, chinese)] == [[], []]
    assert "可能是标识符" in chinese
    assert "用于预测 ill" in words(chinese)
    assert "--" not in words(review)
    assert offered_hints(review) == ["excel-date=admitted_date"]


@RELEASE
async def test_a_draft_outlasts_its_upload(tmp_path, monkeypatch):
    monkeypatch.setattr(uploads, "PENDING_MAX", 1)
    async with member_with_rows(tmp_path) as (_, _, _, ann):
        form, _ = await submit(ann, {"upload@": await upload(ann, "own.csv", STORED)})
        again = await upload(ann, "own.csv", STORED)

        _, expired = await submit(ann, form | {"label": "ill", "name": "Kept", "accept_header": "yes"})
        _, resumed = await submit(ann, {"draft": form["draft"], "upload@": again})
        _, review = await submit(ann, form | {"label": "ill", "name": "Kept"})

    assert ["Upload the file again" in page for page in (expired, resumed)] == [True, False]
    assert 'name="name" value="Kept"' in resumed
    assert ['name="accept_header" value="yes" checked' in page for page in (expired, resumed)] == [True, False]
    assert 'name = "Kept"' in job_text(review)


@pytest.mark.tier("release")
async def test_an_upload_reports_its_success_and_a_repeated_one_promises_no_version(tmp_path):
    async with member_with_rows(tmp_path) as (_, _, admin, _):

        async def fields_for(rows):
            return {**DESCRIPTION, "name": "ages", "path@": await upload(admin, "ages.csv", rows)}

        first, second = b"age\n1\n2\n", b"age\n3\n4\n"
        for rows in (first, second):
            done = await admin.open("/do/data.add", await admin.confirmed("/do/data.add", await fields_for(rows)))
            assert "Added ages to your vault and registered it on the ledger." in done[2]

        status, _, latest = await admin.open("/do/data.add", await fields_for(second))
        earlier = (await admin.open("/do/data.add", await fields_for(first)))[2]
        reverting = (await admin.open("/do/data.add", await fields_for(first) | {"revert": "yes"}))[2]

    assert (status, "same data as version 2 of ages" in latest) == (422, True)
    assert ("same data as version 1 of ages" in earlier, 'name="revert"' in earlier) == (True, True)
    assert "this adds a new version" in reverting
    assert "will see the file's name" in words(reverting)
