"""Shows the self-check's findings in `lepton status`."""

from node.cli.basics import sanitize
from node.edge.rpc.shapes import Status


def finding_rows(status: Status) -> list[tuple[str, str]]:
    """One row for each finding. A remote user who may not see them gets only their areas."""
    if findings := status.get("findings"):
        return [
            (f"{one['severity']} ({one['area']})", f"{sanitize(one['says'])}\nFix: {sanitize(one['advice'])}")
            for one in findings
        ]
    areas = [area for area, count in status.get("problems", {}).items() if count]
    return [(f"problem ({area})", "ask this member's operator to run lepton doctor") for area in areas]
