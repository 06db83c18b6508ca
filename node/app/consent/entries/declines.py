"""The reasons with which a daemon revokes a grant that its member doesn't serve.

They tell these revocations from a person's, which also bar the recipient. So they must not change.
"""

from typing import Final

ENDED: Final = "The owner's permit for this grant has ended."
NOT_ADMITTED: Final = (
    "The owner's rules don't decide for this member, so their grant is void. Contact the owner, and then ask again."
)
NOT_ALLOWED: Final = "The owner's own check of its rules does not allow this request. Contact the owner."
OTHER_PURPOSE: Final = (
    "The data set is registered for another purpose, which only a person at the owner can accept. Ask for the "
    "catalog's purpose, or ask the owner to name yours in its rules."
)
OUTSIDE_SCOPE: Final = (
    "The latest version has columns or a purpose that the owner's rules were not approved for. Ask the owner to "
    "deploy them again."
)
REASONS: Final = (ENDED, NOT_ADMITTED, NOT_ALLOWED, OTHER_PURPOSE, OUTSIDE_SCOPE)
