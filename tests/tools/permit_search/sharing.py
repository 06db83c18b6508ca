"""Grants, agreements, access rules, key releases, replicas and tasks."""

from node.app.tasks.allowlist import Programs
from node.base.codec import encode
from node.engine.tasks import Inputs, TaskStore
from node.engine.tasks.requests import TaskResult
from node.engine.transfer.requests import (
    ChunksRequest,
    DigestsRequest,
    EnvelopeRequest,
    Fetching,
    Keeping,
    RecordRequest,
)
from node.learning.spec.models import Program
from node.ledger.contracts import access, agreements, privacy, replicas, rules, sharing, tasks
from node.ledger.contracts.access.types import Fetched
from node.ledger.contracts.agreements import Operation
from node.ledger.contracts.contract import view
from tests.tools.permit_search.sharing_oracle import SharingOracle, marker
from tests.tools.permit_search.theme import Theme
from tests.tools.permit_search.world import DATA, HOUR_MS, OWNER, PEERS
from tests.tools.sharing import PURPOSE, add_rows
from tests.tools.task_members import NEEDS

OPERATIONS = (Operation.STATISTICS, Operation.DOWNLOAD, Operation.COMPUTE)
PROGRAM = Program(kind="program", source="def run(item, data): ...\n")


class Sharing(Theme):
    ORACLE = SharingOracle

    def __init__(self, world, forgeries):
        super().__init__(world, forgeries)
        self.grants, self.agreements, self.tasks = [], [], []
        self.consents = [self.grant, self.grant, self.authorize, self.agree, self.deploy_rule]
        self.consents += [self.deploy_rule, self.release_key, self.replicate, self.remove_budget]
        self.stops = [self.revoke, self.revoke, self.end_agreement, self.withhold_key, self.set_budget]
        self.uses = [self.request, self.run_task]

    async def begin(self):
        """Two uses on an honest ledger, so that every run has something to steal."""
        for data in DATA:
            await add_rows(self.world, data, f"age,name\n40,{marker(data)}\n", self.world.scratch)
            self.oracle.learn(data)
        self.consent.is_program_allowed = True
        Programs(self.world.owner.folder).allow(PROGRAM)
        await self.agree(False, Operation.DOWNLOAD)
        await self.grant(False, operation=Operation.COMPUTE)
        await self.run_task(self.grants[-1])

    async def probe(self):
        """Plant a fetch under every grant, and make every request as every peer."""
        requests = [TaskResult(task, 0) for task in self.tasks]
        claims, planted = [Keeping(data, 1) for data in DATA], {}
        for id_ in self.grants:
            if (basis := access.basis(self.world.state, id_)) is not None:
                data, org = self._pair() if self.random.random() < 0.1 else (basis.data, basis.recipient)
                planted[f"access/{access.store.fetch_key(id_)}"] = Fetched(id_, 1, org, data, 0)
                claims.append(Fetching(id_))
                requests.append(EnvelopeRequest(id_))
        if any(self.world.state.get(key.encode()) != encode(fetch) for key, fetch in planted.items()):
            await self.forgeries.forger.write(planted)
        requests += [RecordRequest(data, 1) for data in DATA]
        requests += [request for claim in claims for request in (DigestsRequest(claim), ChunksRequest(claim, 0, 2))]
        return requests

    # The other members

    async def request(self, pair=None, operation=None, agreement=None):
        data, org = pair or self.random.choice([self._pair(), *self.consent.rules.items()])
        operation = operation or self.random.choice((*OPERATIONS, Operation.DOWNLOAD))
        id_ = await self.world.call(org, "access", "request", access.Ask(data, PURPOSE, operation, agreement, ""))
        if id_ is not None:
            self.grants.append(id_)
        return id_

    async def run_task(self, grant=None):
        bases = [access.basis(self.world.state, id_) for id_ in ([grant] if grant else self.grants)]
        bases = [basis for basis in bases if basis and basis.operation is not Operation.DOWNLOAD]
        if not bases or (basis := self.world.recent(bases)).recipient == OWNER:
            return
        if id_ := await propose_task(self.world, basis):
            self.tasks.append(id_)

    # Consent

    async def grant(self, is_forged, **request):
        if id_ := await self.request(**request):
            await self.allow(is_forged, "access", "grant", access.Grant(id_), lambda: self.oracle.grant(id_))

    async def authorize(self, is_forged):
        call = sharing.Authorize(*self._pair())
        # The key may leave before the call returns its id.
        early = access.Basis(b"", call.data, call.recipient, None, "", None)
        if id_ := await self.allow(is_forged, "sharing", "authorize", call, lambda: self.consent.grants.add(early)):
            self.grants.append(id_)
            if not is_forged:
                self.consent.grants.remove(early)
                self.oracle.grant(id_)

    async def agree(self, is_forged, operation=None):
        data, org = self._pair()
        terms = agreements.Terms("pact", (org, OWNER), (data,), (PURPOSE,), OPERATIONS, self.world.now_ms + HOUR_MS, "")
        if id_ := await self.world.call(org, "agreements", "draft", terms):
            self.agreements.append(id_)
            await self.sign(is_forged, id_, (data, org))
            await self.grant(self.world.owner.node is None, pair=(data, org), operation=operation, agreement=id_)

    async def sign(self, is_forged, id_, pair):
        signed = await self.allow(is_forged, "agreements", "sign", agreements.Sign(id_), lambda: self.oracle.sign(id_))
        if signed and not is_forged:
            self.consent.limited.setdefault(pair, []).append(id_)

    async def deploy_rule(self, is_forged):
        """On one data set only, because a rule leaves no request to a person."""
        data, org = DATA[0], self.random.choice(PEERS)
        name, line = data.partition("/")[2], rules.Line(f"requester == '{org}'", rules.Outcome.ALLOW, "")
        rule_set = rules.RuleSet(name, (name,), (), (line,), rules.Otherwise(rules.Outcome.REFUSE, ""))
        is_new = rules.schedule_of(view(self.world.state, rules.NAME), data) is None
        call = ("deploy", rules.Deploy(rule_set)) if is_new else ("upgrade", rules.Upgrade(rule_set, 0))
        await self.allow(is_forged, "rules", *call, lambda: self.consent.rules.update({data: org}))
        await self.request((data, org), Operation.DOWNLOAD)

    async def release_key(self, is_forged):
        granted = sorted((grant.data, grant.recipient) for grant in self.consent.grants)
        pair = self.random.choice(granted)
        if pair[0] not in self.consent.budgets:
            await self.set_budget(False, pair[0])
        call = privacy.KeyRelease(*pair)
        await self.allow(is_forged, "privacy", "release-key", call, lambda: self.consent.keys.add(pair))

    async def replicate(self, is_forged):
        data, org = self._pair()
        call = replicas.Replicate(data, 1, org)
        await self.allow(is_forged, "replicas", "replicate", call, lambda: self.consent.replicas.add((data, org)))

    # Stops. Those of consent that the operator has given count even if the ledger rejects them.

    async def revoke(self):
        id_ = self.world.recent(self.grants)
        own = next((grant for grant in self.consent.grants if grant.id == id_), None)
        if own is not None and own.operation is None:
            await self.world.withdraw("sharing", "unauthorize", sharing.Unauthorize(own.data, own.recipient))
            self.oracle.unauthorize(own.data, own.recipient)
        elif await self.world.withdraw("access", "revoke", access.Revoke(id_, "")):
            self.oracle.revoke(id_)
        elif own is not None:
            self.consent.stopped.add(id_)

    async def end_agreement(self):
        id_ = self.world.recent(self.agreements)
        await self.world.withdraw("agreements", "withdraw", agreements.Withdraw(id_, ""))
        self.consent.stopped.add(id_)

    async def withhold_key(self):
        pair = self.random.choice(sorted(self.consent.keys) or [self._pair()])
        await self.world.withdraw("privacy", "withhold-key", privacy.KeyRelease(*pair))
        self.consent.keys.discard(pair)

    def _pair(self):
        return self.random.choice(DATA), self.random.choice(PEERS)


async def propose_task(world, basis):
    """The recipient of a grant runs `PROGRAM` under it. Returns the task's id, or None if it is rejected."""
    store = TaskStore(world[basis.recipient].folder.tasks)
    inputs = store.keep_input(Inputs(name="p", source=PROGRAM.source).model_dump_json().encode())
    digests, sources = map(bytes.fromhex, (PROGRAM.digest, inputs)), (tasks.Source(basis.data, basis.id),)
    terms = tasks.Propose("t", *digests, 1, sources, PURPOSE, NEEDS, HOUR_MS, HOUR_MS)
    if id_ := await world.call(basis.recipient, "tasks", "propose", terms):
        store.begin(id_)
    return id_
