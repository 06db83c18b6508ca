"""The dashboard's crawl finds faults that are planted in a small application."""

import pytest
from starlette.applications import Starlette
from starlette.responses import HTMLResponse
from starlette.routing import Route

from node.web.i18n import Translations
from node.web.permissions import User
from tests.tools.crawl.crawler import Crawler
from tests.tools.crawl.equivalence import Equivalence
from tests.tools.crawl.report import Report

JOB = '<input type="hidden" name="job" value="1">'


def form(action, fields=JOB):
    return f'<form method="post" action="/do/{action}">{fields}<button>好</button></form>'


async def crawled(html, role="admin", language="zh"):
    """The report on a home page with this content, and the bodies of the forms that were submitted."""
    report, posted = Report(), []

    async def broken(request):
        raise KeyError("card")

    async def act(request):
        posted.append((await request.body()).decode())
        if request.path_params["action"] == "jobs.withdraw":
            return HTMLResponse(
                "<p>Do you agree?</p>" + form("jobs.withdraw", JOB + '<input type="hidden" name="_seen">')
            )
        return HTMLResponse("<p>好</p>")

    routes = [
        Route("/", lambda _: HTMLResponse(html)),
        Route("/other", lambda _: HTMLResponse('<p id="there">好</p>')),
        Route("/untranslated", lambda _: HTMLResponse(Translations(language)("Zebra"))),
        Route("/denied", lambda _: HTMLResponse("", 403)),
        Route("/broken", broken),
        Route("/do/{action}", act, methods=["POST"]),
    ]
    user, app = User(role, (role,)), Starlette(routes=routes)
    crawler = Crawler(app, "http://localhost", user, language, Equivalence({}), lambda *fault: report.add(role, *fault))
    await crawler.follow_links("/")
    await crawler.submit_forms(set())
    return report, posted


def kinds(report):
    return [kind for _, kind, _, _ in report.faults.values()]


@pytest.mark.parametrize(
    ("html", "kind"),
    [
        ('<a href="/broken">好</a>', "server error"),
        ("<td>None</td>", "undefined value"),
        ("<p>{name} 已加入</p>", "undefined value"),
        ("<p>Undefined</p>", "undefined value"),
        ("<td>['m1']</td>", "undefined value"),
        ("<td>&lt;State.GRANTED: 2&gt;</td>", "undefined value"),
        ('<a href="/other?id=None">好</a>', "undefined value"),
        ('<a href="/gone">好</a>', "dead link"),
        ('<form action="/gone"></form>', "dead link"),
        ('<a href="/other#gone">好</a>', "dead anchor"),
        ('<a href="#gone">好</a>', "dead anchor"),
        ('<a href="/denied">好</a>', "forbidden link"),
        (form("jobs.explode"), "undeclared action"),
        (form("jobs.stop", JOB + '<input name="colour[]">'), "undeclared field"),
        (form("jobs.stop", ""), "missing field"),
        ("<p>请加上--ids-max</p>", "command-line option"),
        ("<code>--missing</code>", "command-line option"),
        ("<p>已拒绝it <a>has</a> ended</p>", "English"),
        ('<p aria-label="Close this dialog">好</p>', "English"),
        ('<p lang="en">An error</p><p>is not translated</p>', "English"),
        ('<a href="/untranslated">好</a>', "no catalogue entry"),
    ],
)
async def test_a_planted_fault_is_found(html, kind):
    report, _ = await crawled(html)

    assert kinds(report) == [kind]


async def test_a_control_is_forbidden_to_a_role_that_lacks_its_operation():
    report, _ = await crawled(form("jobs.stop"), role="viewer")

    assert kinds(report) == ["forbidden control"]


@pytest.mark.parametrize(
    "html",
    [
        '<a href="/other#there">好</a><p id="here"><a href="#here">好</a></p>',
        '<p>错误<span lang="en">division by <b>zero here</b></span></p>',
        "<code>age is missing</code><pre>it has --lr None</pre><textarea>a b c</textarea>",
        "<tr><td>age</td><td>score</td><td>sex</td></tr><p>age, score, sex</p>",
        "<p>请运维人员运行 lepton data verify</p>",
        form("jobs.stop"),
    ],
)
async def test_a_correct_page_has_no_fault(html):
    report, _ = await crawled(html)

    assert kinds(report) == []


async def test_a_confirmation_is_checked_but_not_confirmed():
    report, posted = await crawled(form("jobs.withdraw"))

    assert str(report) == "/do/jobs.withdraw from /\n  English [admin]: Do you agree?"
    assert ["_seen" in body for body in posted] == [False]


async def test_all_faults_are_reported_once_with_their_page():
    report, _ = await crawled('<p>Job 1: None</p><p>Job 2: None</p><a href="/gone">Gone</a>', language="en")

    assert str(report) == "/\n  dead link [admin]: /gone (status 404)\n  undefined value [admin]: Job 1: None"
