"""The fleet and backend of tests/suites/cache, and the browser of tests/suites/http3."""

import sys
from pathlib import Path

sys.path += [str(Path(__file__).parent.with_name(name)) for name in ("cache", "http3")]

from browser import Chromium
from case import ONLY_EU, CacheCase
from files import MIB, File

__all__ = ["MIB", "ONLY_EU", "CacheCase", "Chromium", "File"]
