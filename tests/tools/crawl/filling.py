"""Fills in a form as a user who changes as little as possible."""

from tests.tools.crawl.checks import operation_of
from tests.tools.crawl.history.compute import OFFER
from tests.tools.crawl.history.jobs import NEURAL, job_text
from tests.tools.crawl.history.network import OWNER, PURPOSE, RECIPIENT, WHY, table
from tests.tools.crawl.history.sharing import RULE, next_year

VALUES = {
    "column": "nid",
    "id_columns[]": "nid",
    "id_columns[lines]": "nid",
    "ids[lines]": "P00001",
    "ids_max": "1000",
    "name": "fresh",
    "participants[lines]": RECIPIENT,
    "purpose": PURPOSE,
    "purposes[lines]": PURPOSE,
    "q": "1",
    "salt": "ab" * 16,
    "text": RULE.format(name="fresh", data="patients"),
    "spend": "1",
    "why": WHY,
}
"""By field name, for fields that are required and empty."""
CHOICES = ("disease", "patients", f"{OWNER}/patients")
"""The options that are preferred to the first."""
STUDY = f'name = "队列"\npurpose = "{PURPOSE}"\nexpires = 2999-01-01\n[columns.disease]\nlevels = ["0", "1"]\n'
FILES = {
    "jobs.propose": ("job.json", job_text(NEURAL)),
    "resources.offer": ("offer.toml", OFFER),
    "studies.propose": ("study.toml", STUDY),
}
"""By operation. All others get a table, which tests the error page of those that want something else."""


def filled(form):
    """The names and values that a browser would send. The value of a file is its name and content."""
    groups = {field.value + "[]" for field in form.fields if field.name == "_required"}
    groups |= {field.name for field in form.fields if field.kind == "radio" and "required" in field.attributes}
    groups -= {field.name for field in form.fields if "checked" in field.attributes}
    # The form that compares jobs needs two, and the oldest have models.
    selection = [field for field in form.fields if field.name == "job" and form.method == "get"][-2:]
    values = []
    for field in form.fields:
        if "disabled" in field.attributes:
            continue
        if field.kind in ("checkbox", "radio"):
            is_needed = field.name in groups or (field.kind == "checkbox" and "required" in field.attributes)
            if is_needed or "checked" in field.attributes or field in selection:
                values.append((field.name, field.value))
            groups.discard(field.name)
        elif field.kind == "file":
            if "required" in field.attributes or field.name == "upload@":
                values.append((field.name, FILES.get(operation_of(form), ("rows.csv", table(OWNER)))))
        elif field.name == "outcome":
            # It is optional, because a formula can replace it.
            values.append((field.name, "disease"))
        elif field.name == "row":
            # It must differ from the cross table's column.
            values.append((field.name, "sex"))
        elif field.kind == "select":
            values += [(field.name, value) for value in _chosen(field)]
        elif operation_of(form) == "jobs.new" and field.name in ("name", "purpose"):
            # The defaults are English, and would be published as the user's own text.
            values.append((field.name, PURPOSE))
        elif field.kind != "button":
            values.append((field.name, _typed(field)))
    return values


def _chosen(field):
    selected = [option.get("value", "") for option in field.options if "selected" in option]
    offered = [option.get("value", "") for option in field.options if "disabled" not in option]
    if any(selected) or "multiple" in field.attributes:
        return selected
    if "required" in field.attributes:
        offered = [value for value in offered if value]
    if offered and not offered[0]:
        return [""]
    return [value for value in (*CHOICES, *offered) if value in offered][:1]


def _typed(field):
    if field.value or "required" not in field.attributes:
        return field.value
    if field.kind == "date":
        return next_year()
    return VALUES.get(field.name, "1" if field.kind == "number" else "测试")
