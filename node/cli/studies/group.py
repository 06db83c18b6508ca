"""`lepton study`: draft, propose, approve and amend statistical analysis plans."""

from node.cli.lazy_commands import lazy_group

commands = lazy_group(
    """Agree on a statistical analysis plan.

    Each data owner approves a study once. Its analysts then run queries with `lepton stats`.""",
    {
        "new": "studies.actions.new",
        "propose": "studies.actions.propose",
        "approve": "studies.actions.approve",
        "amend": "studies.actions.amend",
        "refresh": "studies.refresh.refresh",
        "rerun": "studies.rerun.rerun",
        "refuse": "studies.actions.refuse",
        "withdraw": "studies.actions.withdraw",
        "allow-without-me": "studies.consent.allow_without_me",
        "list": "studies.listing.list_studies",
        "show": "studies.details.show",
    },
)
