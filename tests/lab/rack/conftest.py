import pytest

from lab.rack.rack import cannot


@pytest.fixture(scope="session", autouse=True)
def rack_can():
    if reason := cannot():
        pytest.skip(f"no rack here: {reason}")
