"""Fuzz targets: the methods of contracts, called with any payload on a state that has entries."""

import random
from collections.abc import Callable
from contextlib import suppress
from dataclasses import replace
from pathlib import Path

from node.base.codec import encode
from node.base.ports import StateReader
from node.base.types import (
    Digest,
    Height,
    Member,
    MemberSet,
    OrgId,
    Parameters,
    PublicKey,
    Signature,
    Statement,
    Transaction,
    TransactionBody,
)
from node.ledger.apply import CONTRACT_FAILED, run_transaction
from node.ledger.contracts import schemas
from node.ledger.contracts.contract import Budget, Contract, Frame
from node.ledger.contracts.evidence import EVIDENCE, Report
from node.ledger.contracts.membership import MEMBERSHIP
from node.ledger.contracts.registry import CONTRACTS
from node.ledger.overlay import Overlay
from node.testing.contract_bench import CHAIN, ContractBench
from node.testing.signing import verify_hash
from tests.tools.fuzz.rules import known_rules
from tests.tools.fuzz.values import Known, draw, forms
from tests.tools.society import Society

ORGS = ("ada", "bob", "cid", "dot")
_TEXTS = ("", "a", "ada", "ada/x", "bob/x", "ä€😀", "x" * 200, "\0")
_FORMS = 12
"""Drawn payloads of each method."""


def build(name: str, folder: Path) -> tuple[list[bytes], Callable[[bytes], bool]]:
    """Inputs are a byte that chooses the method, one that chooses the caller, and the payload."""
    contract = CONTRACTS[name]
    methods = sorted(contract.methods)
    bench, state, ids, corpus = _bench(contract, methods)
    rng = random.Random(name)
    known = _known(bench, ids)
    corpus += [
        bytes((index, rng.randrange(len(ORGS)))) + form
        for index, method in enumerate(methods)
        for form in forms(contract.methods[method].payload, known, rng, _FORMS)
    ]
    frame = Frame(
        chain=CHAIN,
        height=Height(50),
        time_ms=2_000_000,
        members=bench.members,
        next_members=bench.members,
        parameters=Parameters(),
        verify=verify_hash,
    )

    def feed(data: bytes) -> bool:
        if len(data) < 2:
            return False
        body = TransactionBody(
            CHAIN, OrgId(ORGS[data[1] % len(ORGS)]), 1, 1 << 40, name, methods[data[0] % len(methods)], data[2:]
        )
        overlay = Overlay(state)
        receipt = run_transaction(
            overlay, CONTRACTS, replace(frame, budget=Budget()), Transaction(body, Signature(bytes(64)))
        )
        changes = overlay.changes()
        assert receipt.accepted or not changes, "a refused transaction changes nothing"
        assert receipt.reason != CONTRACT_FAILED, "a contract has no faults"
        assert len(receipt.reason) <= 1_000, "a receipt is small"
        encode(receipt)
        return receipt.accepted

    return corpus, feed


def _bench(contract: Contract, methods: list[str]) -> tuple[ContractBench, StateReader, list[Digest], list[bytes]]:
    """The state after the contract's examples, ids that mean something in it, and the examples as inputs."""
    bench = ContractBench(contract, ORGS)
    if contract in (MEMBERSHIP, EVIDENCE):
        society = Society(list(ORGS))
        society.join("eve")
        bench.members = society.members
        return bench, society.state, [Digest(bytes(32))], []
    ids, corpus = [Digest(bytes(32))], list[bytes]()
    examples = contract.examples()
    with suppress(StopIteration):
        call = next(examples)
        while True:
            id_, _ = bench.call(call.org, call.method, call.payload, contract=call.contract)
            ids.append(id_)
            if call.contract is None:
                hint = contract.methods[call.method].payload
                corpus.append(bytes((methods.index(call.method), ORGS.index(call.org))) + encode(call.payload, hint))
            call = examples.send(id_)
    return bench, bench.state, ids, corpus


def _known(bench: ContractBench, ids: list[Digest]) -> Known:
    orgs = tuple(OrgId(org) for org in (*ORGS, "eve", "fay"))
    known: Known = {
        OrgId: lambda rng: rng.choice(orgs),
        Digest: lambda rng: rng.choice(ids),
        PublicKey: lambda rng: PublicKey(rng.randbytes(32)),
        Signature: lambda rng: Signature(rng.randbytes(64)),
        Height: lambda rng: Height(rng.choice((0, 1, 2, 49, 50, 2**62))),
        Member: lambda rng: Member(rng.choice(orgs), PublicKey(bytes(32))),
        MemberSet: lambda rng: bench.members,
        **known_rules(),
        schemas.Register: lambda rng: schemas.Register(
            rng.choice(("a", "b", "B")), "", tuple(_column(rng) for _ in range(rng.randrange(1, 4)))
        ),
        str: lambda rng: rng.choice(_TEXTS),
    }
    return {**known, Report: lambda rng: _report(known, rng)}


def _report(known: Known, rng: random.Random) -> Report:
    """Two statements drawn one by one would hardly ever be of one place, and go no further."""
    first, second = draw(Statement, known, rng), draw(Statement, known, rng)
    return Report(first, replace(second, org=first.org, kind=first.kind, height=first.height, round=first.round))


def _column(rng: random.Random) -> schemas.SchemaColumn:
    """Texts drawn one by one would hardly ever make a column that a schema takes."""
    name = rng.choice("abcdef")
    if rng.random() < 0.7:
        return schemas.SchemaColumn(name, "integer", "", "0", None, ("1", "2"), "", True, False)
    return schemas.SchemaColumn(
        name,
        rng.choice((*schemas.TYPES, "int")),
        rng.choice(("", "mg/dl", "\0")),
        rng.choice(("0", "-1.5", "1e9", None)),
        rng.choice(("9" * 40, "", None)),
        rng.choice(((), ("a", "b"), ("a", "a"))),
        rng.choice(("", "ä€😀", "x" * 600)),
        rng.random() < 0.5,
        rng.random() < 0.5,
    )
