"""Follows every link that one user sees, and submits every form as far as its confirmation."""

import traceback
from collections import deque
from dataclasses import replace
from urllib.parse import urldefrag, urlencode, urljoin, urlsplit

import httpx2

from node.web.fields import BACK, KEY, SEEN
from node.web.i18n import COOKIE
from tests.tools.crawl.checks import form_faults, operation_of, text_faults, untranslated_texts
from tests.tools.crawl.document import Document
from tests.tools.crawl.filling import filled

REDIRECTS_MAX = 20
REFUSED = 422
"""The status of a form's error page, which is a valid reply to plausible values."""


class Crawler:
    """The visit of one user in one language. Call `sign_in`, `follow_links` and then `submit_forms`."""

    def __init__(self, app, origin, user, language, equivalence, report):
        """`report` gets each fault's kind, its text, and the address of its page."""
        headers = {"Accept-Language": language, "Origin": origin}
        self._client = httpx2.AsyncClient(transport=httpx2.ASGITransport(app), base_url=origin, headers=headers)
        self._user = user
        self._language = language
        self._equivalence = equivalence
        self._report = report
        self._seen, self._opened = set(), set()
        self._links, self._forms = deque(), deque()
        self._anchors = []
        self._ids = {}
        """The ids on each page that was opened."""
        self._submitted = 0
        self.questions = {}
        """For each action that was submitted without an error, whether it always asked before it acted."""

    @property
    def pages(self):
        """The address of each page that was opened."""
        return list(self._ids)

    async def sign_in(self, link):
        assert (await self._client.get(link)).status_code == 200

    async def follow_links(self, *starts):
        """Open these addresses and all that they lead to. This changes nothing."""
        for address in starts:
            self._add_link(address, "/")
        while self._links:
            address, source = self._links.popleft()
            await self._open("GET", address, source)
        for address, anchor, source in self._anchors:
            if address in self._ids and anchor not in self._ids[address]:
                self._report("dead anchor", f"{address}#{anchor}", source)
        self._anchors.clear()

    async def submit_forms(self, skipped):
        """Submit the forms that were found, without confirming any.

        An action that turns out to ask nothing may have changed the network. It is added to the set `skipped`.
        """
        while self._forms:
            form, source = self._forms.popleft()
            action = operation_of(form)
            if action in skipped:
                continue
            self._submitted += 1
            values = [(name, await self._uploaded(value)) for name, value in filled(form)]
            # `page.js` adds the key.
            body = urlencode([*values, (KEY, f"{self._language}-{self._submitted}")])
            status, document = await self._open("POST", form.action, source, body)
            asks = document is not None and any(SEEN in one.hidden for one in document.forms)
            if action is not None and status < 400:
                self.questions[action] = asks and self.questions.get(action, True)
            if action is not None and status < 400 and not asks and action not in ("jobs.new", "studies.new"):
                skipped.add(action)
            await self.follow_links()

    async def _uploaded(self, value):
        if isinstance(value, str):
            return value
        name, content = value
        return (await self._client.post(f"/uploads/{name}", content=content)).text

    async def _open(self, method, address, source, body=None):
        """Returns the status, and the page unless the reply is a file or an error."""
        page = address if method == "GET" else f"{address} from {source}"
        with untranslated_texts() as untranslated:
            try:
                response = await self._send(method, address, body)
            except Exception as error:
                # The application has answered with its error page, and raises the cause.
                frame = traceback.extract_tb(error.__traceback__)[-1]
                self._report("server error", f"{error!r} at {frame.filename.rpartition('/')[2]}:{frame.lineno}", page)
                return 500, None
        status = response.status_code
        if method == "GET" and status == 200:
            self._opened.add(address)
        is_valid = status < 400 or (status == REFUSED and address.startswith(("/do/", "/contracts/edit")))
        if status >= 500:
            self._report("server error", f"status {status}", page)
        elif status == 403:
            self._report("forbidden link" if method == "GET" else "forbidden control", address, source)
        elif not is_valid:
            self._report("dead link" if method == "GET" else "dead form", f"{address} (status {status})", source)
        is_page = response.headers.get("content-type", "").startswith("text/html")
        if not is_page or "content-disposition" in response.headers or not is_valid:
            return status, None
        if "language=" in address:
            return status, None  # The page in the other language is that crawl's.
        document = Document(response.text)
        self._inspect(document, response.url.raw_path.decode(), page)
        for text in untranslated:
            self._report("no catalogue entry", text, page)
        return status, document

    async def _send(self, method, address, body):
        headers = {} if body is None else {"Content-Type": "application/x-www-form-urlencoded"}
        response = await self._client.request(method, address, content=body, headers=headers)
        for _ in range(REDIRECTS_MAX):
            waits_at = response.headers.get("refresh", "").partition("url=")[2]
            target = urldefrag(response.headers.get("location", waits_at)).url
            if not target or ("language=" in address and target in self._opened):
                break
            response = await self._client.get(target)
        self._client.cookies.delete(COOKIE)
        return response

    def _inspect(self, document, address, page):
        self._ids[address] = document.ids
        for kind, text in text_faults(document, self._language):
            self._report(kind, text, page)
        for link in document.links:
            if not link.startswith("#"):
                self._add_link(urljoin(address, link), page)
            elif link[1:] not in document.ids:
                self._report("dead anchor", link, page)
        for form in document.forms:
            form = replace(form, action=urldefrag(urljoin(address, form.action)).url)
            for kind, text in form_faults(form, self._user):
                self._report(kind, text, page)
            if "{id}" not in form.hidden.get(BACK, "{id}"):
                self._add_link(form.hidden[BACK], page)
            self._add_form(form, page)

    def _add_link(self, link, source):
        if urlsplit(link).scheme:
            return  # Another site is never contacted.
        address, anchor = urldefrag(link)
        if anchor:
            self._anchors.append((address, anchor, source))
        if self._is_new(self._equivalence.of_address(address)):
            self._links.append((address, source))

    def _add_form(self, form, source):
        if form.method == "get":
            self._add_link(f"{form.action.partition('?')[0]}?{urlencode(filled(form))}", source)
            return
        if SEEN in form.hidden or form.action == "/sign-out" or urlsplit(form.action).scheme:
            return
        if self._equivalence.is_submitted(form) and self._is_new(self._equivalence.of_form(form)):
            self._forms.append((form, source))

    def _is_new(self, key):
        is_new = key not in self._seen
        self._seen.add(key)
        return is_new
