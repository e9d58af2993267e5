"""The clock of a leadership. It must keep pace with the server's, also in a test that freezes the time.

freezegun replaces `time.monotonic`, and each global that refers to it, even before this module is imported.
"""

import sys
import time
from functools import partial

if sys.platform == "win32":
    monotonic = partial(time.monotonic)
else:
    monotonic = partial(time.clock_gettime, time.CLOCK_MONOTONIC)
