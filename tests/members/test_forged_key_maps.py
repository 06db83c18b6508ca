"""A grant's recipient and a replica's holder collude, and still don't get the ids behind a matched data set's keys."""

import io
import json
from contextlib import aclosing

from cryptography.hazmat.primitives.ciphers.aead import AESGCM
from pyarrow import parquet

from node.base.codec import encode
from node.base.crypto import open_sealed_with_any
from node.base.ports import BulkRefused
from node.base.types.envelopes import open_version_key, read_envelope
from node.edge.vault.chunks import CHUNK_BYTES, ChunkPosition, open_chunk
from node.engine.exchange.requests import ask_for
from node.engine.transfer.requests import (
    ChunksRequest,
    DigestsRequest,
    EnvelopeRequest,
    Fetching,
    Keeping,
    RecordRequest,
)
from node.engine.transfer.serving import record_info
from node.ledger.contracts import replicas
from node.ledger.contracts.access import Fetch
from node.ledger.contracts.agreements import Operation
from node.ledger.contracts.contract import view
from tests.members.test_linkage_runs import bytes_of, traces_of_ids
from tests.tools.forgery import refusal
from tests.tools.linkage_members import INSURER, RELAY, SHARED, id_of, linkers
from tests.tools.sharing import fetched, grant, held_vault, say

RECIPIENT, HOLDER = RELAY, "vote"
MATCHED = f"{INSURER}/matched"
OTHER_NAMES = ("customers", "matched.keys", "../derivations/matched.keys", "matched/../../derivations/matched.keys")


async def response(server, peer, request):
    async with aclosing(server.up.exchange.serve(peer, encode(ask_for(request, wait_ms=0)))) as chunks:
        return b"".join([bytes(chunk) async for chunk in chunks])


async def all_chunks(server, peer, claim):
    """Asks for one more until it is refused, whatever number the ledger has."""
    chunks = []
    while True:
        try:
            chunks.append(await response(server, peer, ChunksRequest(claim, len(chunks), len(chunks) + 1)))
        except BulkRefused:
            return chunks


def decrypted(chunks, key):
    last = len(chunks) - 1
    positions = (ChunkPosition(MATCHED, key.id, at, last=at == last) for at in range(len(chunks)))
    return [open_chunk(AESGCM(key.key), *pair, CHUNK_BYTES) for pair in zip(positions, chunks, strict=True)]


async def test_grants_and_replicas_never_carry_the_ids_of_the_keys(tmp_path):
    async with linkers(tmp_path) as net:
        cluster = net.cluster
        insurer, recipient, holder = cluster[INSURER], cluster[RECIPIENT], cluster[HOLDER]
        await net.until(await net.start(), "done")
        assert set(held_vault(insurer).key_maps.read("matched")[0].ids.values()) == set(map(id_of, SHARED))
        sealed_map = (insurer.folder.vault / "derivations" / "matched.keys").read_bytes()

        await say(cluster, INSURER, "replicas", "replicate", replicas.Replicate(MATCHED, 1, HOLDER))
        basis = await grant(cluster, MATCHED, RECIPIENT, Operation.DOWNLOAD)
        assert (await fetched(recipient, MATCHED))["state"] == "here"
        state = view(holder.up.store.state, replicas.NAME)
        await cluster.until(lambda: replicas.replica(state, MATCHED, 1, HOLDER).held_ms is not None)

        # Both ask for everything that their rights cover, and decrypt it with the recipient's key.
        fetch = await say(cluster, RECIPIENT, "access", "fetch", Fetch(basis, 1))
        envelope = read_envelope(await response(insurer, RECIPIENT, EnvelopeRequest(fetch)))
        key = open_version_key(recipient.keys.data, envelope, envelope.binding)
        chunks = await all_chunks(insurer, RECIPIENT, Fetching(fetch))
        assert await all_chunks(insurer, HOLDER, Keeping(MATCHED, 1)) == chunks
        manifest, *pieces = decrypted(chunks, key)
        table = b"".join(pieces)
        assert json.loads(manifest) == [["matched.parquet", len(table)]]
        assert sorted(parquet.read_table(io.BytesIO(table))[INSURER].to_pylist()) == list(SHARED)
        digests = await response(insurer, HOLDER, DigestsRequest(Keeping(MATCHED, 1)))
        # The holder cannot open the record, but it would have no id even then.
        sealed_record = await response(insurer, HOLDER, RecordRequest(MATCHED, 1))
        record = open_sealed_with_any(insurer.keys.data, sealed_record, record_info(MATCHED, 1))

        # Then they ask for the source, for the file with the ids, and for versions that don't exist.
        claims = [Keeping(MATCHED, 0), Keeping(MATCHED, 2), *(Keeping(f"{INSURER}/{name}", 1) for name in OTHER_NAMES)]
        for claim in claims:
            for request in (
                ChunksRequest(claim, 0, 1),
                DigestsRequest(claim),
                RecordRequest(claim.data, claim.version),
            ):
                assert await refusal(insurer, HOLDER, request), request
                assert await refusal(insurer, RECIPIENT, request), request

        files = [path for member in (recipient, holder) for path in member.folder.root.rglob("*") if path.is_file()]
        stored = b"".join(map(bytes_of, files))

    assert all(chunk in stored for chunk in chunks)
    everything = b"".join([stored, encode(key), manifest, table, digests, record]).replace(bytes(64), b"")
    assert [trace for trace in (*traces_of_ids(), sealed_map[-32:]) if trace in everything] == []
