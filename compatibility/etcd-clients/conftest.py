"""Gives each test a new cluster. `.ci/etcd-clients` installs the programs and runs the tests."""

import shutil
import tempfile
from pathlib import Path

import pytest

from cluster import Cluster


@pytest.fixture
def cluster(request):
    failures = request.session.testsfailed
    cluster = Cluster(Path(tempfile.mkdtemp(prefix="etcd-clients-")))
    passed = False
    try:
        cluster.start()
        yield cluster
        cluster.assert_nodes_agree()
        passed = request.session.testsfailed == failures
    finally:
        cluster.stop()
        if passed:
            shutil.rmtree(cluster.folder)
        else:
            print(f"\nthe logs are in {cluster.folder}")
