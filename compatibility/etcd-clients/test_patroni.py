"""Patroni keeps its primary when the leader is killed, and switches over with all rows. It uses the JSON gateway."""

import json
import os
import shutil

import psycopg
import pytest

from cluster import TIMEOUT, free_address, run, wait_for

# The shortest lease that Patroni accepts, in seconds.
TTL = 20
# PostgreSQL refuses to run as root. This user must be able to read the programs in `target`.
USER = "nobody" if os.geteuid() == 0 else None


@pytest.fixture
def start_patroni(cluster):
    processes = []
    if USER:
        shutil.chown(cluster.folder, USER)

    def start(name):
        address, api = free_address(), free_address()
        settings = {
            "scope": "shop",
            "name": name,
            "etcd3": {"hosts": cluster.endpoints},
            "restapi": {"listen": api, "connect_address": api},
            "bootstrap": {
                "dcs": {"ttl": TTL, "loop_wait": 2, "retry_timeout": 9},
                "initdb": ["no-sync", "no-locale", {"encoding": "UTF8"}],
            },
            "postgresql": {
                "listen": address,
                "connect_address": address,
                "data_dir": f"{cluster.folder}/{name}",
                "pgpass": f"{cluster.folder}/{name}.pgpass",
                "authentication": {"superuser": {"username": "postgres"}, "replication": {"username": "replicator"}},
                "parameters": {"unix_socket_directories": ""},
                "basebackup": {"checkpoint": "fast"},
            },
        }
        (cluster.folder / f"{name}.yml").write_text(json.dumps(settings))
        environment = os.environ | {"HOME": str(cluster.folder)}
        processes.append(cluster.spawn(name, "patroni", f"{name}.yml", user=USER, env=environment))
        return f"postgresql://postgres@{address}/postgres"

    yield start
    # PostgreSQL is no child of Patroni, so it would survive a SIGKILL of Patroni.
    for process in processes:
        process.terminate()
    for process in processes:
        process.wait(TIMEOUT)


def test_rows_survive_a_switchover(cluster, start_patroni):
    def patronictl(*arguments):
        return run("patronictl", "-c", cluster.folder / "a.yml", *arguments)

    def await_members(**expected):
        def members():
            return {row["Member"]: (row["Role"], row["State"]) for row in json.loads(patronictl("list", "-f", "json"))}

        wait_for(expected, lambda: members() == expected)

    def rows(url):
        with psycopg.connect(url) as session:
            return [number for (number,) in session.execute("SELECT number FROM orders ORDER BY number")]

    primary, replica = ("Leader", "running"), ("Replica", "streaming")
    a = start_patroni("a")
    await_members(a=primary)
    b = start_patroni("b")
    await_members(a=primary, b=replica)

    # A demotion would end this session.
    with psycopg.connect(a, autocommit=True) as session:
        session.execute("CREATE TABLE orders AS SELECT generate_series(0, 99) AS number")
        with cluster.leader_killed():
            cluster.outlast_lease(TTL + 2)
        session.execute("INSERT INTO orders SELECT generate_series(100, 199)")

    with cluster.leader_killed():
        assert "Successfully switched over" in patronictl("switchover", "--leader=a", "--candidate=b", "--force")
        await_members(a=replica, b=primary)

    with psycopg.connect(b) as session:
        session.execute("INSERT INTO orders SELECT generate_series(200, 299)")
    assert rows(b) == list(range(300))
    wait_for("all rows at the old primary", lambda: rows(a) == list(range(300)))
    with pytest.raises(psycopg.errors.ReadOnlySqlTransaction), psycopg.connect(a) as session:
        session.execute("DELETE FROM orders")
