"""The codes of the reasons for which a provider grants no lease. The daemon reports only their text."""

from typing import Final

LEASE_REFUSALS: Final = {
    "lease-provider-offline": "is not connected",
    "lease-outside-hours": "is only available from {begin} to {end} UTC",
    "lease-held-limit": "allows at most {amount} per member, including the leases that you hold",
    "lease-not-released": "has not yet released a lease that has ended",
    "lease-no-capacity": "lacks free capacity; the next lease ends in {time}",
    "lease-not-eligible": "does not offer resources to your organisation",
    "lease-member-limit": "allows at most {amount} per member",
    "lease-size-limit": "allows at most {amount} per lease",
    "lease-length-limit": "allows leases of at most {time}",
}
