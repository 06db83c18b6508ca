"""How long this member's TLS certificate is valid, and when it is renewed. Functions raise `OSError`."""

from node.app.folder.settings import Folder
from node.app.text.timestamps import DAY_MS
from node.edge.storage import PRIVATE_MODE, write_atomically

TLS_DAYS = 730
"""The lifetime of a new TLS certificate, checked against block time."""
RENEWAL_LEAD_MS_MAX = 90 * DAY_MS


def record_term(folder: Folder, tls_days: int) -> None:
    """Keep the operator's choice for renewals. A card shows only when its term ends."""
    if tls_days == TLS_DAYS:
        folder.tls_days.unlink(missing_ok=True)
    else:
        write_atomically(folder.tls_days, f"{tls_days}\n".encode(), mode=PRIVATE_MODE)


def read_term_ms(folder: Folder) -> int:
    """The length of a term: the default, unless the folder has a readable record of another."""
    try:
        return max(1, int(folder.tls_days.read_bytes())) * DAY_MS
    except FileNotFoundError, ValueError:
        return TLS_DAYS * DAY_MS


def renewal_lead_ms(term_ms: int) -> int:
    """How long before its end a term is renewed."""
    return min(RENEWAL_LEAD_MS_MAX, term_ms // 3)
