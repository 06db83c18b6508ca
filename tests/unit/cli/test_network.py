"""What founders see before they sign."""

import json

from node.base.crypto import Ed25519Signer
from node.base.types import CardBody, OrgId, Parameters, PublicKey
from node.cli.networks.network import show
from node.edge.storage import draft_genesis, sign_card, write_genesis_draft
from node.edge.storage.identity import make_tls_secret


def test_a_founder_sees_the_parameters_that_it_signs(tmp_path, capsys):
    """Whoever drafts the genesis chooses them: with such motions nobody could ever be removed."""
    signer, draft = Ed25519Signer(bytes(32)), tmp_path / "trio.json"
    body = CardBody(
        org=OrgId("ada"),
        sequence=1,
        organisation_key=PublicKey(signer.public_key),
        node_key=PublicKey(bytes(32)),
        data_key=PublicKey(bytes(32)),
        tls_certificate=make_tls_secret(OrgId("ada")).certificate,
        tls_until_ms=1 << 45,
        addresses=(),
    )
    write_genesis_draft(draft, draft_genesis("trio", 1, [sign_card(signer, body)], Parameters(motion_ms=1)))

    show(draft)
    (line,) = (line for line in capsys.readouterr().out.splitlines() if "motion_ms" in line)
    assert line.split()[1::2][:3] == ["motion_ms", "1", "default:"]

    show(draft, json=True)
    assert json.loads(capsys.readouterr().out)["parameters"]["motion_ms"] == 1
