"""The dashboard's application, and the server that runs it on the daemon's event loop."""

import asyncio
import socket
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

import uvicorn
from starlette.applications import Starlette
from starlette.convertors import IntegerConvertor, register_url_convertor
from starlette.routing import Mount, Route
from starlette.staticfiles import StaticFiles

from node.api import Member
from node.app.admin.oidc import Provider
from node.app.folder.audit_trail import AuditTrail
from node.app.folder.login import Login
from node.app.folder.settings import Folder, Settings
from node.app.folder.users import Users
from node.base.shielding import shielded
from node.edge.rpc import OperatorBackend
from node.edge.rpc.in_process import InProcessClient
from node.web import (
    asking,
    contracts,
    data,
    decisions,
    drafting,
    files,
    history,
    jobs,
    linkages,
    members,
    overview,
    permits,
    resources,
    scoring,
    studies,
    study_drafting,
    tasks,
)
from node.web.access_log import AccessLog
from node.web.actions import Actions
from node.web.api.calls import Calls
from node.web.api.endpoints import Api
from node.web.drafts import Drafts
from node.web.guard import Guard
from node.web.pages import Pages, View
from node.web.sessions import Sessions
from node.web.sign_in import SignIn
from node.web.slow_reads import Endpoint, SlowReads
from node.web.sub_path import SubPath
from node.web.uploads import Uploads

STATIC = Path(__file__).with_name("static")
CONNECTIONS_MAX = 256


class _Number(IntegerConvertor):
    """A number in a path that fits into 64 bits."""

    regex = "[0-9]{1,18}"


register_url_convertor("number", _Number())


def application(
    member: Member,
    settings: Settings,
    folder: Path,
    login: Login,
    uploads: Uploads,
    calls: Calls,
    forms: Calls,
    reads: Calls,
    access_log: AccessLog,
) -> Guard:
    """Build the dashboard's ASGI application."""
    pages, sessions = Pages(member, settings.org), Sessions(login, Users(Folder(folder)))
    provider = None if settings.oidc is None else Provider(folder, settings.oidc, settings.network)
    sign_in = SignIn(login, sessions, access_log, pages, provider).routes()
    app = Starlette(
        routes=[*routes(pages, uploads, calls, forms, reads), *sign_in], exception_handlers=pages.exception_handlers
    )
    app.state.member, app.state.folder, app.state.exports = member, folder, asyncio.Lock()
    app.state.access_log = access_log
    app.state.uploads = uploads
    app.state.drafts = Drafts()
    app.state.row_work = asyncio.Lock()
    return Guard(app, login, sessions, access_log, pages.notice)


def routes(pages: Pages, uploads: Uploads, calls: Calls, forms: Calls, reads: Calls) -> list[Route | Mount]:
    """The routes besides those of `SignIn`. The name of each is its row in `node.app.operations`."""

    def page(path: str, view: View, action: str) -> Route:
        return Route(path, pages.endpoint(view), name=action)

    def slow(path: str, endpoint: Endpoint, action: str) -> Route:
        return Route(path, SlowReads(reads, pages.notice).endpoint(endpoint), name=action)

    editor = contracts.Editor()
    return [
        page("/", overview.now, "pages.overview"),
        page("/jobs", jobs.job_list, "pages.jobs"),
        page("/jobs/new", drafting.first_step, "jobs.new"),
        page("/jobs/new/{token}/label", drafting.label_step, "jobs.new"),
        page("/jobs/new/{token}/review", drafting.review_step, "jobs.new"),
        page("/jobs/models", jobs.model_list, "pages.jobs"),
        page("/jobs/compare", jobs.comparison, "pages.jobs"),
        page("/jobs/{job}", jobs.job_detail, "pages.jobs"),
        page("/jobs/{job}/program", jobs.program_source, "pages.jobs"),
        slow("/jobs/{job}/card.html", files.model_card, "model_cards.create"),
        slow("/jobs/{job}/models/{training_round:number}", files.model, "models.download"),
        slow("/jobs/{job}/log.txt", files.job_log, "jobs.logs"),
        Route("/predictions/{token}", scoring.download, name="models.predict_here"),
        page("/studies", studies.study_list, "pages.studies"),
        page("/studies/new", study_drafting.first_step, "studies.new"),
        page("/studies/new/{token}/review", study_drafting.review_step, "studies.new"),
        page("/studies/{study}", studies.study_detail, "pages.studies"),
        page("/studies/{study}/ask/{kind}", asking.query_form, "stats.ask"),
        page("/studies/{study}/repeat", asking.earlier_queries, "stats.repetitions"),
        page("/queries/{query}", studies.query_detail, "pages.studies"),
        slow("/queries/{query}/result.{format}", files.query_result, "stats.download"),
        page("/approvals", decisions.second_approvals, "approvals.list"),
        page("/permits", permits.permits, "permits.list"),
        page("/data", data.data, "pages.data"),
        page("/data/catalog", data.catalog, "data.catalog"),
        page("/data/lineage", data.lineage, "data.lineage"),
        page("/requests/{request}", data.request, "pages.data"),
        page("/agreements/new", data.agreement_draft, "agreements.draft"),
        page("/agreements/{agreement}", data.agreement, "pages.data"),
        # A form returns to these if it has created nothing yet.
        *(page(path, data.data, "pages.data") for path in ("/requests/", "/agreements/", "/linkages/")),
        page("/tasks/", resources.resources, "pages.resources"),
        page("/contracts/edit", editor.page, "contracts.check"),
        Route("/contracts/edit", editor.check, methods=["POST"], name="contracts.check"),
        page("/contracts/{owner}/{name}", contracts.contract, "pages.data"),
        page("/linkages/{linkage}", linkages.linkage, "pages.data"),
        page("/resources", resources.resources, "pages.resources"),
        page("/tasks/{task}", tasks.task_detail, "pages.resources"),
        page("/tasks/{task}/logs", tasks.task_logs, "tasks.logs"),
        page("/tasks/{task}/program", tasks.task_program, "programs.allow_task"),
        slow("/tasks/{task}/results.zip", tasks.results_file, "tasks.download"),
        page("/members", members.members, "pages.members"),
        page("/history", history.blocks, "pages.history"),
        Route("/history/search", files.search, name="pages.history"),
        page("/history/blocks/{height:number}", history.block, "pages.history"),
        page("/history/transactions/{transaction}", history.transaction, "pages.history"),
        slow("/history/transactions/{transaction}/proof.json", files.proof, "ledger.prove_transaction"),
        slow("/history/audit", pages.endpoint(history.audit), "ledger.audit"),
        slow("/history/audit/trail.csv", history.trail_file, "audit.trail"),
        slow("/history/audit/file", files.audit, "ledger.audit"),
        Route("/do/{action}", Actions(pages, uploads, forms).submit, methods=["GET", "POST"], name="dispatch"),
        Route("/uploads/{name}", uploads.upload, methods=["POST"], name="uploads"),
        Route("/uploaded/{token}", uploads.name_of, name="uploads"),
        *Api(uploads, calls).routes(),
        Mount("/static", StaticFiles(directory=STATIC), name="static"),
    ]


async def serve(
    listener: socket.socket, folder: Folder, login: Login, backend: OperatorBackend, settings: Settings
) -> None:
    """Serve the dashboard until cancelled."""
    uploads = Uploads(settings.web.upload_bytes)
    # Separate, so that the API's calls and abandoned downloads cannot block the dashboard's forms.
    calls, forms, reads = Calls(), Calls(), Calls()
    access_log = AccessLog(AuditTrail(folder), has_proxy=login.url is not None)
    try:
        async with Member(folder.root, connect=lambda root: InProcessClient(root, backend)) as member:
            app = application(member, settings, folder.root, login, uploads, calls, forms, reads, access_log)
            config = uvicorn.Config(
                SubPath(app, login.prefix),
                log_config=None,
                log_level="critical",
                access_log=False,
                lifespan="off",
                server_header=False,
                ws="none",
                proxy_headers=False,
                limit_concurrency=CONNECTIONS_MAX,
                # Open event streams would otherwise block shutdown.
                timeout_graceful_shutdown=0,
            )
            server = _Server(config)
            serving = asyncio.create_task(server.serve([listener]))
            try:
                await shielded(serving)
            finally:
                server.should_exit = True
                await serving
    finally:
        calls.close()
        forms.close()
        reads.close()
        uploads.close()
        access_log.close()


class _Server(uvicorn.Server):
    """Leaves signals to the daemon."""

    @contextmanager
    def capture_signals(self) -> Iterator[None]:
        yield
