"""Words for the versions of the data that a study's sites have approved. Saved results have them, so never reword."""

from collections.abc import Mapping

from node.app.text.timestamps import iso


def version_text(number: int, registered_ms: int | None) -> str:
    """Such as `version 3 of 2027-03-01`. The date is that of the version's registration, in UTC."""
    if registered_ms is None:
        return f"version {number}"
    return f"version {number} of {iso(registered_ms).partition('T')[0]}"


def versions_json(versions: Mapping[str, tuple[int, int | None] | None]) -> dict[str, object]:
    """The key `data_versions` of a result; nothing if no site has a registered data set."""
    listed = {org: {"version": one[0], "registered_ms": one[1]} for org, one in versions.items() if one is not None}
    return {"data_versions": listed} if listed else {}


def versions_text(versions: Mapping[str, tuple[int, int | None] | None]) -> str:
    """Each site's version, given its number and time; empty if no site has a registered data set."""
    if not any(versions.values()):
        return ""
    sites = []
    for org, version in sorted(versions.items()):
        text = "unregistered data" if version is None else version_text(*version)
        sites.append(f"{org}: {text}")
    return "; ".join(sites)
