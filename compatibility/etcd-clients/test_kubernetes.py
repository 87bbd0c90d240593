"""kubectl creates, watches and deletes 1,000 objects. The leader is killed during the creation and the deletion."""

import json
import re

from cluster import CONTROL, TIMEOUT, free_address, run, wait_for

NAMES = [f"object-{number:04}" for number in range(1000)]
# A write at the killed node loses its connection. etcd also loses a write that a follower had forwarded to that node.
IN_FLIGHT = ["code = Unavailable desc = .*(EOF|connection reset|broken pipe|transport is closing)"]
if CONTROL:
    IN_FLIGHT += ["etcdserver: (request timed out|leader changed)"]


def test_the_watch_sees_each_object_once(cluster):
    kubectl = start_api_server(cluster)

    def stored():
        return [key.split("/")[-1] for key in cluster.keys("/registry/configmaps/default/object-")]

    def listed():
        return run(*kubectl, "get", "configmaps", "--chunk-size=300", "-o=jsonpath={.items[*].data.name}").split()

    def await_event(event):
        wait_for(event, lambda: event in cluster.lines("watch.out") or watch.poll() is not None)
        assert watch.poll() is None, f"the watch ended: {cluster.lines('watch.err')}"

    def under_kill(command, left_over):
        verb = command[0]
        client = cluster.spawn(verb, *kubectl, *command, "-o=name", "-f", manifest(cluster, NAMES))

        def acknowledged():
            return {line.removeprefix("configmap/") for line in cluster.lines(f"{verb}.out")}

        wait_for(f"100 times {verb}", lambda: len(acknowledged()) >= 100 or client.poll() is not None)
        with cluster.leader_killed():
            assert client.poll() is None, f"kubectl ended before the failover: {cluster.lines(f'{verb}.err')}"
            wait_for(f"600 times {verb}", lambda: len(acknowledged()) >= 600 or client.poll() is not None)
        client.wait(TIMEOUT)

        # kubectl sends one write at a time, so one kill fails at most one write of each kind. Its outcome is open.
        failed, errors, left = set(NAMES) - acknowledged(), cluster.lines(f"{verb}.err"), left_over()
        kinds = sum(any(re.search(kind, error) for error in errors) for kind in IN_FLIGHT)
        assert len(failed) == len(errors) == kinds, errors
        assert left <= failed, "an acknowledged write is lost"
        for error in errors:
            print(f"\nin flight at the kill: {error}")
        if left:
            run(*kubectl, *command, "-f", manifest(cluster, sorted(left)))
        return [name for name in NAMES if name not in left] + sorted(left)

    output = r'-o=jsonpath={.type} {.object.metadata.name}{"\n"}'
    watch = cluster.spawn("watch", *kubectl, "get", "configmaps", "--watch", "--output-watch-events", output)
    run(*kubectl, "create", "configmap", "first")
    await_event("ADDED first")

    created = under_kill(["create"], lambda: set(NAMES) - set(stored()))
    assert listed() == NAMES
    deleted = under_kill(["delete", "--wait=false"], lambda: set(stored()))
    assert listed() == []

    run(*kubectl, "create", "configmap", "last")
    await_event("ADDED last")
    events = [f"ADDED {name}" for name in created] + [f"DELETED {name}" for name in deleted]
    assert cluster.lines("watch.out") == ["ADDED first", *events, "ADDED last"]


def manifest(cluster, names):
    items = [{"apiVersion": "v1", "kind": "ConfigMap", "metadata": {"name": n}, "data": {"name": n}} for n in names]
    file = cluster.folder / "objects.json"
    file.write_text("\n".join(map(json.dumps, items)))
    return file


def start_api_server(cluster):
    """Returns the command of a kubectl for the new server."""
    address, folder = free_address(), cluster.folder
    run("openssl", "genrsa", "-out", folder / "key", "2048")
    (folder / "tokens").write_text("secret,admin,admin,system:masters\n")
    options = f"""--etcd-servers {",".join(f"http://{endpoint}" for endpoint in cluster.endpoints)}
        --bind-address 127.0.0.1 --advertise-address 127.0.0.1 --secure-port {address.split(":")[1]}
        --endpoint-reconciler-type none --service-cluster-ip-range 10.96.0.0/24 --cert-dir . --token-auth-file tokens
        --service-account-key-file key --service-account-signing-key-file key --service-account-issuer test"""
    cluster.spawn("api", "kube-apiserver", *options.split())
    kubectl = ["kubectl", "--kubeconfig=/dev/null", f"--cache-dir={folder}/cache", "--namespace=default"]
    kubectl += [f"--server=https://{address}", "--insecure-skip-tls-verify", "--token=secret"]
    wait_for("the API server", lambda: run(*kubectl, "get", "--raw=/readyz", check=False) == "ok")
    wait_for("the namespace", lambda: run(*kubectl, "get", "namespace", "default", check=False))
    return kubectl
