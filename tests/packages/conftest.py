"""The network and the image, which all tests share."""

import os

import pytest
from containers import Image
from hosts import Network


@pytest.fixture(scope="session", autouse=True)
def network() -> Network:
    assert os.getpid() == 1, "the tests change mounts and the network, so they only run through tests/packages/run"
    return Network()


@pytest.fixture(scope="session")
def image(network: Network) -> Image:
    return Image("oci-archive")
