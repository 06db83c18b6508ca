"""Snapshots of a real PostgreSQL server, through the command line of two real daemons."""

import asyncio
import json
import signal
import subprocess
import sys
import tomllib
from decimal import Decimal

import pyarrow.parquet as pq
import pytest
from pyarrow import parquet
from typer.testing import CliRunner

import lepton
from node.app.authoring.files.job_toml import read_toml
from node.app.folder.vaults import open_vault
from node.base.environment import child_environment
from node.base.errors import EXPLAINED
from node.base.sandbox.sandbox import confine, why_not
from node.cli.main import lepton as application
from node.edge.vault import DuplicateVersion
from node.edge.vault.records import to_bytes
from node.learning.evaluation.baseline import train_baseline
from tests.tools.postgres import USER

pytestmark = pytest.mark.timeout(600)

MARKER = "private_cohort_rule"
ROW_MARKER = "Lovelace"
PATIENTS = f"""
SELECT setseed(0.5);
CREATE TABLE patients AS SELECT
    (1::bigint << 60) + n AS patient_id, (30 + random() * 50)::int2 AS age, (18 + random() * 20)::numeric(4, 1) AS bmi,
    round((random() * 100)::numeric) / 7 AS dose, (n % 3)::numeric(4, 2) AS stage, n % 2 = 0 AS smoker,
    (ARRAY['F', 'M'])[1 + n % 5 % 2]::char(3) AS sex, date '2020-01-01' + n AS admitted,
    timestamptz '2020-01-01 12:00+02' + n * interval '7 hours' AS recorded, NULL::int AS unused,
    CASE WHEN n > 100 THEN random() END AS late, gen_random_uuid() AS token, '{ROW_MARKER} ' || n AS remark,
    n * interval '1 hour' AS stay, sha256(n::text::bytea) AS hash, jsonb_build_object('n', n) AS extra,
    (random() < 0.4)::int AS disease
FROM generate_series(1, 400) n
"""
QUERY = f"SELECT * FROM patients AS {MARKER} ORDER BY patient_id;"
SCHEMA = """
name = "labs"
column = [
    { name = "id", type = "integer" },
    { name = "value", type = "number" },
    { name = "flag", type = "boolean", required = false, nullable = true },
]
"""


class Network:
    """The daemons. `east` has the database as its source `warehouse`."""

    def __init__(self, site, postgres):
        self.site, self.postgres, self.east = site, postgres, site.folder("east")

    def invoke(self, *words, org="east"):
        return CliRunner().invoke(application, ["--dir", str(self.site.folder(org)), *map(str, words)])

    def run(self, *words, org="east"):
        done = self.invoke(*words, org=org)
        assert done.exit_code == 0, f"{words}: {done.exception!r} {done.output}"
        return done.output

    def json(self, *words, org="east"):
        done = self.invoke(*words, "--json", org=org)
        assert done.exit_code == 0, f"{words}: {done.exception!r} {done.output}"
        asyncio.run(self.site.same_head())
        return json.loads(done.stdout)

    def error(self, *words):
        done = self.invoke(*words)
        assert isinstance(done.exception, EXPLAINED), f"{words}: {done.exception!r} {done.output}"
        return str(done.exception)

    def adding(self, name, query, source="warehouse"):
        file = self.site.root.parent / f"{MARKER}.sql"
        file.write_text(query)
        description = ("--name", name, "--label", "Patients", "--purpose", "research")
        return ("data", "add", "--source", source, "--query", str(file), *description, "--yes")

    def vault_files(self):
        return {path for path in (self.east / "vault").rglob("*") if path.is_file()}


@pytest.fixture(scope="module")
def net(tmp_path_factory, tools, postgres_server):
    postgres = postgres_server.new_database()
    postgres.execute(PATIENTS)
    site = tools.Site(tmp_path_factory.mktemp("databases") / "site", ("east", "west"))
    try:
        site.found("databases")
        postgres.add_source(site.folder("east"))
        asyncio.run(site.start())
        network = Network(site, postgres)
        network.json(*network.adding("patients", QUERY), "--replicas", 1)
        yield network
    finally:
        site.stop()
    tools.assert_clean(site.logs())


def test_recipient_gets_the_rows_but_nobody_gets_the_query_url_or_password(net, tools, tmp_path):
    net.json("data", "authorize", "patients", "--to", "west", "--accept", "purpose-differs", "--yes")
    net.run("data", "fetch", "east/patients", "--yes", org="west")
    net.run("data", "extract", "east/patients", "--to", tmp_path, org="west")
    tools.wait_for(lambda: list(net.site.folder("west").rglob("*.record")), "the replica")

    (file,) = tmp_path.iterdir()
    names = ["patient_id", "bmi", "dose", "smoker", "admitted", "recorded", "late", "remark"]
    rows = parquet.read_table(file).select(names).to_pylist()
    assert file.name == "patients.parquet"
    assert [tuple(row.values()) for row in rows] == net.postgres.execute(QUERY.replace("*", ", ".join(names)))
    own = {net.east / "node.toml", net.east / "warehouse.password"}
    with net.site.paused():
        seen = {str(path): path.read_bytes() for path in net.site.root.rglob("*") if path.is_file() and path not in own}
    assert not [name for name, content in seen.items() if ROW_MARKER.encode() in content or b"PAR1\x15" in content]
    seen["file"] = file.read_bytes()
    seen["record"] = to_bytes(open_vault(net.east, None).records.version("patients"))
    for words in (("data", "show", "patients"), ("data", "list"), ("doctor",)):
        seen[words[-1]] = net.invoke(*words, "--json").stdout.encode()
    assert b"connected to source warehouse" in seen["doctor"]
    secrets = (MARKER, net.postgres.password, net.postgres.database, USER)
    assert [(name, secret) for name in seen for secret in secrets if secret.encode() in seen[name]] == []
    assert "only your own data sets can be refreshed" in str(
        net.invoke("data", "refresh", "east/patients", org="west").exception
    )


def test_sandboxed_program_cannot_read_the_source(net):
    if (reason := why_not()) is not None:
        pytest.skip(reason)
    files = [str(net.east / name) for name in ("node.toml", "warehouse.password", "vault")]
    program = f"import os; print([os.path.exists(file) for file in {files}], 'PGPASSWORD' in os.environ)"
    sandboxed = confine([sys.executable, "-c", program], None, {})

    done = subprocess.run(
        sandboxed.command, env=child_environment({"PGPASSWORD": "secret"}), capture_output=True, text=True, check=True
    )

    assert done.stdout == "[False, False, False] False\n"


@pytest.mark.tier("release")
def test_snapshot_drafts_like_its_csv_export(net, tmp_path):
    columns = "age, bmi, dose, stage, smoker::text, sex, admitted, unused, late, disease"
    query = f"SELECT {columns} FROM patients ORDER BY patient_id"
    with net.postgres.connect() as connection, connection.cursor().copy(f"COPY ({query}) TO STDOUT CSV HEADER") as copy:
        (tmp_path / "export.csv").write_bytes(b"".join(copy))
    net.json(*net.adding("export", query.replace("::text", "")))

    def draft(kind, table, *options):
        out = tmp_path / f"{kind}-{type(table).__name__}.toml"
        net.run(kind, "new", table, "--out", out, "--name", "same", *options)
        return tomllib.loads(out.read_text())

    # A draft from a data set takes its purpose, which a file lacks.
    job = draft("job", tmp_path / "export.csv", "--label", "disease")
    assert draft("job", "export", "--label", "disease") == job | {"purpose": "research"}
    for kind in ("study", "schema"):
        assert draft(kind, "export") == draft(kind, tmp_path / "export.csv")


@pytest.mark.tier("release")
def test_commands_read_a_snapshot_by_name(net, tmp_path):
    net.json(*net.adding("named", "SELECT age, bmi, smoker, sex, disease FROM patients ORDER BY patient_id"))
    net.run("data", "extract", "named", "--to", tmp_path)
    file, job, model = tmp_path / "named.parquet", tmp_path / "job.toml", tmp_path / "model.safetensors"
    net.run("job", "new", "named", "--label", "disease", "--model", "trees", "--out", job)
    net.run("schema", "new", "named", "--out", tmp_path / "schema.toml")
    recipe = read_toml(job.read_text())["recipe"]
    recipe["model"]["n_estimators"] = 3
    model.write_bytes(train_baseline(json.dumps(recipe).encode(), [file], 3))

    def results(data):
        out, given = tmp_path / "out.parquet", ("--model", model, "--data", data)
        for command in ("predict", "features"):
            net.run("model", command, *given, "--out", out)
            yield pq.read_table(out).to_pydict()
            out.unlink()
        yield net.json("model", "evaluate", *given)
        yield net.json("stats", "glm", "disease ~ bmi + smoker", "--data", data)["terms"]
        yield net.run("stats", "validate", model, "--data", data)

    by_name = list(results("named"))
    assert by_name == list(results(file))
    assert len(by_name[0]["bmi"]) == 400
    net.run("data", "check", "named", "--schema", tmp_path / "schema.toml")


@pytest.mark.tier("release")
def test_approved_job_and_study_keep_their_version(net, tmp_path):
    net.postgres.execute("CREATE TABLE cohort AS SELECT * FROM patients")
    net.json(*net.adding("cohort", "SELECT * FROM cohort ORDER BY patient_id"))
    job_file, study_file = tmp_path / "job.toml", tmp_path / "study.toml"
    net.run("job", "new", "cohort", "--label", "disease", "--out", job_file)
    net.run("job", "check", job_file, "--data", "cohort", "--rounds", 1)
    net.run("study", "new", "cohort", "--out", study_file)
    net.run("data", "extract", "cohort", "--to", tmp_path)
    job = net.json("job", "propose", job_file, "--rounds", 1)["transaction"]
    study = net.json("study", "propose", study_file)["transaction"]
    net.json("job", "approve", job, "--dataset", "cohort", "--yes")
    net.json("study", "approve", study, "--dataset", "cohort", "--yes")
    ((mean,),) = net.postgres.execute("SELECT avg(dose) FROM cohort")

    net.postgres.execute("UPDATE cohort SET dose = dose + 1000; DELETE FROM cohort WHERE smoker")
    assert net.json("data", "refresh", "cohort", "--yes")["rows"] == 200
    # The job needs both members, so it starts only now.
    net.json("job", "approve", job, "--data", tmp_path / "cohort.parquet", "--yes", org="west")
    net.json("study", "approve", study, "--data", tmp_path / "cohort.parquet", "--yes", org="west")

    with lepton.connect(net.east) as member:
        *_, (finished, _) = member.jobs.watch(job)
        assert set(member.models.list(job)[-1]["contributors"]) == {"east", "west"}
    assert min(finished["rows"].values()) > 200
    fit = net.json("stats", "glm", "dose ~ 1", "--family", "gaussian")
    assert (fit["rows"], fit["terms"][0]["estimate"]) == (800, pytest.approx(float(mean), rel=1e-9))


def test_analyst_cannot_difference_a_refresh_that_adds_one_patient(net, tmp_path):
    net.postgres.execute(
        "CREATE TABLE visits AS SELECT n / 2 AS patient_id, 3 + n * 0.013 AS albumin FROM generate_series(2, 101) n"
    )
    net.json(*net.adding("visits", "SELECT * FROM visits ORDER BY albumin"))
    study_file, repeats = tmp_path / "study.toml", "column patient_id has only 50 ids in 100 rows"
    accept = ("--accept", "repeated-persons:patient_id")
    assert repeats in net.error("study", "new", "visits", "--out", study_file)
    net.run("study", "new", "visits", "--out", study_file, *accept)
    net.run("data", "extract", "visits", "--to", tmp_path)

    def propose():
        study = net.json("study", "propose", study_file, org="west")["transaction"]
        net.json("study", "approve", study, "--data", tmp_path / "visits.parquet", "--yes", *accept, org="west")
        return study

    def approve(study, name, *options):
        return " ".join(net.run("study", "approve", study, "--dataset", name, "--yes", *accept, *options).split())

    def total(study):
        asyncio.run(net.site.same_head())
        fit = net.json("stats", "glm", "albumin ~ 1", "--family", "gaussian", "--study", study, org="west")
        return fit["rows"] * fit["terms"][0]["estimate"]

    def refusal(study, name="visits"):
        return net.error("study", "approve", study, "--dataset", name, "--yes")

    first, second, third = propose(), propose(), propose()
    assert repeats in approve(first, "visits")
    net.postgres.execute("INSERT INTO visits VALUES (99, 3.37)")
    net.json("data", "refresh", "visits", "--yes")

    # The analyst may postpone its first query until both studies are approved.
    assert "fewer than 5 rows differ from version 1 of east/visits" in refusal(second)
    before = total(first)
    net.json("study", "withdraw", first, "--why", "done", org="west")
    assert "--dataset east/visits@1" in refusal(second)
    assert "no registered version 7" in refusal(second, "visits@7")
    approve(second, "east/visits@1")
    assert total(second) == pytest.approx(before, abs=1e-6)

    net.postgres.execute("INSERT INTO visits SELECT 100 + n, 3.5 + n * 0.01 FROM generate_series(1, 4) n")
    net.json("data", "refresh", "visits", "--yes")
    with lepton.connect(net.east) as member:
        review = member.studies.review(third, data_set="visits", accept=["repeated-persons"])
    assert not review["problems"]
    assert any("the sums of the 5 rows that differ" in note for note in review["notes"])
    net.run("data", "remove", "visits", "--version", 1, "--yes")
    assert "cannot compare this data with version 1" in refusal(third)
    approve(third, "visits", "--accept", "versions-not-compared")


@pytest.mark.tier("release")
def test_refresh(net, tools, tmp_path):
    net.postgres.execute(
        "CREATE TABLE labs AS SELECT n AS id, 1.5::numeric(3, 1) AS value FROM generate_series(1, 3) n"
    )
    (tmp_path / "labs.toml").write_text(SCHEMA)
    net.json("schema", "register", tmp_path / "labs.toml", "--yes")
    adding = net.adding("labs", "SELECT * FROM labs ORDER BY id")
    net.json(*adding, "--replicas", 1, "--place", tmp_path / "chunks", "--schema", "east/labs")
    refresh = ("data", "refresh", "labs", "--yes")

    assert "Nothing has changed since version 1 of labs (3 rows)" in net.run("data", "refresh", "labs")

    net.run("keys", "rotate", "data", "--now")
    net.postgres.execute("ALTER TABLE labs ADD flag boolean, ALTER value TYPE float8")
    changes = ["column flag (bool) was added", "column value changed from decimal128(3, 1) to double"]
    assert net.json(*refresh)["column_changes"] == changes
    shown = net.json("data", "show", "labs")
    assert [shown[key] for key in ("version", "label", "purpose")] == [2, "Patients", "research"]
    assert (shown["place"], [copy["holder"] for copy in shown["copies"]]) == (str(tmp_path / "chunks"), ["west"])

    net.postgres.execute("INSERT INTO labs VALUES (NULL)")
    assert "does not match east/labs/1, so nothing was added" in net.error(*refresh)

    # The data of version 1 again, which must become the latest.
    net.postgres.execute(
        "DELETE FROM labs WHERE id IS NULL; ALTER TABLE labs DROP flag, ALTER value TYPE numeric(3, 1)"
    )
    with lepton.connect(net.east, say=lambda note: None) as member:
        assert member.data.refresh("labs").version == 3
        assert member.data.refresh("labs").outcome is None
        (file,) = member.data.extract("labs", tmp_path / "out").files
        assert member.data.get("labs")["description"]["schema"] == "east/labs/1"
    assert parquet.read_table(file)["value"].to_pylist() == [Decimal("1.5")] * 3

    tools.wait_for(lambda: net.json("data", "show", "labs")["copies"][0]["state"] == "held", "the replica")
    net.run("data", "remove", "labs", "--yes")
    assert len(list((net.east / "vault/sets/labs").glob("*.origin"))) == 2
    net.run("data", "restore", "labs")
    assert "has no stored query" in net.error(*refresh)
    with lepton.connect(net.east, say=lambda note: None) as member:
        for query in (adding[5], "SELECT id, value FROM labs ORDER BY id"):
            with pytest.raises(DuplicateVersion, match="same data as version 3"):
                member.data.add_query("warehouse", query, "labs", label="Labs", purpose="research")
    assert net.json(*refresh)["changed"] is False


@pytest.mark.tier("release")
def test_failures_add_nothing(net, tools):
    (net.east / "wrong.password").touch(0o600)
    (net.east / "wrong.password").write_text("hunter2")
    settings = (net.east / "node.toml").read_text()
    wrong = f'[sources.wrong]\nurl = "{net.postgres.url}"\npassword_file = "wrong.password"\n'
    lost = "SELECT n, n = 900000 AND pg_terminate_backend(pg_backend_pid()) AS b FROM generate_series(1, 1000000) n"
    before = net.vault_files()

    (net.east / "node.toml").write_text(settings + wrong)
    try:
        assert "password authentication failed" in net.error(*net.adding("failed", QUERY, "wrong"))
        findings = json.loads(net.invoke("doctor", "--json").stdout)["findings"]
    finally:
        (net.east / "node.toml").write_text(settings)
    assert 'relation "nothing" does not exist' in net.error(*net.adding("failed", "SELECT * FROM nothing"))
    assert "no rows" in net.error(*net.adding("failed", "SELECT * FROM patients WHERE false"))
    assert "lost the connection" in net.error(*net.adding("failed", lost))
    assert net.invoke(*net.adding("failed", QUERY)[:-1]).exit_code != 0, "not confirmed"
    assert net.invoke(*net.adding("failed", QUERY), "rows.csv").exit_code == 2

    def sleepers():
        return net.postgres.execute("SELECT pid FROM pg_stat_activity WHERE wait_event = 'PgSleep'")

    command = [
        sys.executable,
        "-P",
        "-m",
        "node.cli",
        "--dir",
        net.east,
        *net.adding("failed", "SELECT pg_sleep(500) AS a"),
    ]
    with subprocess.Popen(command, stdout=subprocess.DEVNULL, stderr=subprocess.PIPE, text=True) as process:
        try:
            tools.wait_for(sleepers, "the query to start")
        finally:
            process.send_signal(signal.SIGINT)
        assert "Traceback" not in process.communicate()[1]
    tools.wait_for(lambda: not sleepers(), "the query to be cancelled")

    assert process.returncode == 130
    assert [one["severity"] for one in findings if one["area"] == "sources"] == ["problem", "ok"]
    assert net.vault_files() == before
    assert "east/failed" not in [data["data"] for data in net.json("data", "list")]
