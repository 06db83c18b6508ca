"""Reports each failure at once. Pytest itself names them only when the whole run has ended."""

import pytest

REASON_CHARACTERS_MAX = 1000


class FailurePrinter:
    """A pytest plugin that prints the id and the exception of a test that fails."""

    def __init__(self, config: pytest.Config) -> None:
        self._config = config

    @pytest.hookimpl(trylast=True)
    def pytest_runtest_logreport(self, report: pytest.TestReport) -> None:
        if not report.failed:
            return
        # The report of a crashed worker is plain text.
        crash = getattr(report.longrepr, "reprcrash", None)
        reason = f"{crash.path}:{crash.lineno}: {crash.message}" if crash else report.longreprtext
        terminal = self._config.get_terminal_writer()
        terminal.line(f"\nFAILED in {report.when}: {report.nodeid}", red=True)
        terminal.line(reason[:REASON_CHARACTERS_MAX])
        terminal.flush()
