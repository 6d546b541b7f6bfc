"""Helpers of the end-to-end tests. The fixtures that are built on them are in conftest.py."""
import pkgutil

import pytest

pytest.register_assert_rewrite(*(f"{__name__}.{module.name}" for module in pkgutil.iter_modules(__path__)))
