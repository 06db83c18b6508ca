"""The reasons with which a daemon revokes a grant that its member doesn't serve.

They tell these revocations from a person's, which also bar the recipient. So they must not change.
"""

from typing import Final

ENDED: Final = "The owner's permit for this grant has ended."
NOT_ADMITTED: Final = (
    "The owner's rules don't decide for this member, so their grant is void. Contact the owner, and then ask again."
)
NOT_ALLOWED: Final = "The owner's own check of its rules does not allow this request. Contact the owner."
REASONS: Final = (ENDED, NOT_ADMITTED, NOT_ALLOWED)
