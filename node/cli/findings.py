"""Shows the self-check's findings in `lepton status`."""

from node.base.messages import Message
from node.edge.rpc.shapes import Status


def finding_rows(status: Status) -> list[tuple[str, str]]:
    """One row for each finding. A remote user who may not see them gets only their areas."""
    if findings := status.get("findings"):
        return [(f"{one['severity']} ({one['area']})", one["says"] + "\nFix: " + one["advice"]) for one in findings]
    areas = [area for area, count in status.get("problems", {}).items() if count]
    return [
        (f"problem ({area})", Message.of("ask this member's operator to run {lepton doctor elsewhere}"))
        for area in areas
    ]
