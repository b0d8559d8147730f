import pytest

from lab.rack.kernels.pair import KernelPair


@pytest.fixture(scope="package")
def kernel_pair():
    with KernelPair() as made:
        yield made


@pytest.fixture
def pair(kernel_pair):
    """pytest shows what the kernels have logged if the test fails."""
    before = [len(node.console()) for node in kernel_pair.nodes]
    yield kernel_pair
    for node, length in zip(kernel_pair.nodes, before, strict=True):
        print(f"--- {node.name}", *(line for line in node.console()[length:].splitlines() if "drbd" in line), sep="\n")
