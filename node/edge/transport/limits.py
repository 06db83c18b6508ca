"""All limits of the transport: sizes, counts and times. Both sides must use the same ones."""

from node.edge.transport.versions import Versions

PROTOCOL_VERSIONS = Versions(11, 11)
"""The supported versions of the wire protocol. Add a version for each change that older daemons cannot read or would
compute differently. The ledger's rules have a version of their own: see `node.ledger.protocol`."""
SOFTWARE_CHARACTERS_MAX = 32

CONTROL_MESSAGE_BYTES_MAX = 2 << 20
"""The maximum size of a message, and of all messages in one frame. Enough for a block of 1 MiB with its certificate."""
MESSAGES_PER_FRAME_MAX = 256
CHUNK_BYTES_MAX = (2 << 20) + 64
"""Two mebibytes, and what sealing them for a relay adds."""
REQUEST_BYTES_MAX = 64 << 10
REFUSAL_CHARACTERS_MAX = 500
HELLO_BYTES_MAX = 1 << 10
INSTANCE_BYTES = 8
FRAME_BYTES_MAX = 2 * CONTROL_MESSAGE_BYTES_MAX
"""The limit that gRPC checks. It is higher than the others, which this package checks itself, because gRPC ends the
call without saying why."""

QUEUE_MESSAGES_MAX = 4_096
QUEUE_BYTES_MAX = 16 << 20
"""The maximum of control messages that wait for one peer. If there are more, the peer is too slow, and the link is
closed and opened again."""

FETCHES_PER_PEER_MAX = 8
"""How many requests to one peer may be open at a time, and how many from it. Others wait at their sender."""
PART_BYTES = 64 << 10
"""On a slow link, chunks are sent in parts of this size, so that the receiver sees progress."""
QUICK_S_PER_BYTE = 0.1 / (1 << 20)
"""A link that needs less time per byte gets whole chunks, because each frame has a cost."""
CHUNK_OVERHEAD_BYTES = 1 << 10
"""Counted for each chunk in addition to its size, so that many tiny chunks are limited, too."""
WINDOW_BYTES = 2 * (CHUNK_BYTES_MAX + CHUNK_OVERHEAD_BYTES)
"""How much of an answer may be sent before the receiver has processed it."""
CREDIT_BYTES = WINDOW_BYTES // 2
"""The receiver grants credit for what it has processed in steps of this size."""
CHUNKS_QUEUED_MAX = 2
"""How many chunks of all answers together may wait to be written to the stream."""
URGENT_QUEUED_MAX = 256
"""How many requests, credits and cancellations may wait to be written. If there are more, the peer is too slow."""

REQUESTS_PER_S = 200.0
REQUESTS_AT_ONCE = 400
"""The rate at which one peer's requests are answered. Others wait, and keep one of its `FETCHES_PER_PEER_MAX`
places."""
REQUESTS_AHEAD_MAX = 2_000
"""How many requests a peer may send beyond that rate before the link is closed. It may cancel some that take too
long."""
IDLE_FRAMES_PER_S = 100.0
IDLE_FRAMES_AT_ONCE = 2_000
"""The rate of credits and cancellations for answers that have ended. A few are normal, since they cross the last
chunk."""
CHEAP_FRAMES_PER_S = 2_000.0
CHEAP_FRAMES_AT_ONCE = 20_000
"""The rate of frames that cost the sender almost nothing: credits, and the remaining chunks of cancelled answers, which
may be tiny."""

CONNECTIONS_MAX = 1_024
"""The maximum number of connections to one port, above which gRPC closes new ones at once. Enough for all members, and
for strangers until they are counted."""
STRANGERS_MAX = 256
"""How many connections to one port may be without a member's session."""
STRANGERS_PER_NETWORK_MAX = 64
"""How many of these may come from one network. Many members may start at the same time behind one address."""
COUNT_STRANGERS_EVERY_S = 0.05
"""They are counted this long after a new connection. Counting many takes a few milliseconds."""
HANDSHAKE_TIMEOUT_MS = 5_000
"""A connection that has not finished its TLS handshake by then is closed."""
CONNECTION_IDLE_MS = 5_000
"""A connection without a call for this time is closed, too."""
REFUSALS_LOGGED_PER_S = 1.0
REFUSALS_LOGGED_AT_ONCE = 20
"""How many refusals of each kind are logged. Others are only counted, so that strangers cannot fill the disk with
logs."""

HELLO_TIMEOUT_S = 5.0
BULK_WAIT_S = 5.0
"""How long a fetch waits for the bulk connection of a peer whose control link is up."""
ANSWER_IDLE_S = 600.0
"""An answer ends if the receiver grants no credit for this time. On a slow link it does so every 2 MiB."""
HANDSHAKE_GRACE_S = 10.0
"""If a connection makes no call for this time, its handshake is counted as failed."""

DIAL_HIGHER_WAIT_S = 0.2
"""The organisation whose name comes later waits this long before it connects, so that rarely both connect at once."""
BACKOFF_FIRST_S = 0.05
BACKOFF_MAX_S = 2.0
FAILED_DIALS_MAX = 5
"""After this many failures in a row, first check that somebody accepts TCP connections, because failed gRPC channels
leak memory."""
LINK_PROVEN_S = 2.0
"""After a link that lasted this long, the next attempts begin with a short wait again."""

RENEW_FIRST_S = 0.5
RENEW_MAX_S = 60.0
"""The shortest and longest wait before a link with an old certificate is replaced. That fails while the peer's ledger
is behind. Old certificates stay valid for another hour."""
RENEWALS_COUNTED_MAX = 16
RENEWING_MAX = 4
"""How many links with newer certificates may be open to one peer: one in use, and others that are ending."""
RETIRED_LOOK_S = 2.0
RETIRED_LOOKS_MAX = 30
"""A replaced link is checked at this interval, at most this often. It ends when a check, but not the first, finds no
more data on their way."""

CERTIFICATES_CACHED_MAX = 1_024

KEEPALIVE_INTERVAL_MS = 5_000
KEEPALIVE_TIMEOUT_MS = 5_000
STREAMS_PER_CONNECTION_MAX = 4
