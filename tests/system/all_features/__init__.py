"""The parts of `test_all_features.py`."""

import pytest

pytest.register_assert_rewrite(
    *(f"{__name__}.{name}" for name in ["checks", "cluster", "evidence", "interfaces", "model", "writer"])
)
