"""Process-wide settings for all tests."""

import signal

from hypothesis import HealthCheck, settings

# Both checks measure wall-clock time, so they fail on a loaded machine.
settings.register_profile("lepton", settings.default, deadline=None, suppress_health_check=[HealthCheck.too_slow])
settings.load_profile("lepton")

# A suite in the background is started to ignore Ctrl-C, and what its tests start and then interrupt would inherit that.
if signal.getsignal(signal.SIGINT) == signal.SIG_IGN:
    signal.signal(signal.SIGINT, signal.default_int_handler)
