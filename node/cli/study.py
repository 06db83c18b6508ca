"""`lepton study`: draft, propose, approve and amend statistical analysis plans."""

from node.cli.lazy_commands import lazy_group

commands = lazy_group(
    """Agree on a statistical analysis plan.

    Each data owner approves a study once. Its analysts then run queries with `lepton stats`.""",
    {
        "new": "studyactions.new",
        "propose": "studyactions.propose",
        "approve": "studyactions.approve",
        "amend": "studyactions.amend",
        "refresh": "studyrefresh.refresh",
        "rerun": "studyrerun.rerun",
        "refuse": "studyactions.refuse",
        "withdraw": "studyactions.withdraw",
        "allow-without-me": "studyconsent.allow_without_me",
        "list": "studylist.list_studies",
        "show": "studyactions.show",
    },
)
