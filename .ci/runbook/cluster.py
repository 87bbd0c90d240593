"""The disposable cluster, and an operator's folder and shell for it."""

import contextlib
import json
import os
import shutil
import signal
import subprocess
import time
from collections.abc import Callable, Iterator
from pathlib import Path
from typing import Any

from book import ROOT

# Only a hang exceeds this.
PATIENCE_SECONDS = 300


class Failure(Exception):
    pass


def require(condition: object, failure: str) -> None:
    if not condition:
        raise Failure(failure)


def until(goal: str, is_reached: Callable[[], object]) -> None:
    end = time.monotonic() + PATIENCE_SECONDS
    while True:
        with contextlib.suppress(Failure, OSError):
            if is_reached():
                return
        require(time.monotonic() < end, f"not within {PATIENCE_SECONDS} s: {goal}")
        time.sleep(1)


class Cluster:
    def __init__(self, controller: str, programs: str, folder: Path) -> None:
        """Creates a namespace. All commands run in `folder`, which gets a copy of the examples and the kubeconfig."""
        require(os.environ.get("KUBECONFIG"), f"`{controller} run` must set KUBECONFIG")
        self.controller = controller
        self.folder = folder
        self.namespace = folder.name.replace("_", "0")
        self.crashed: set[str] = set()
        shutil.copytree(ROOT / "examples/kubernetes", folder / "examples/kubernetes")
        shutil.copy(os.environ["KUBECONFIG"], folder / "kubeconfig")
        self.variables = {name: value for name, value in os.environ.items() if not name.startswith("SLIMCLUSTER_")}
        self.variables |= {"KUBECONFIG": str(folder / "kubeconfig"), "PATH": f"{programs}:{os.environ['PATH']}"}
        self.kubectl("create", "namespace", self.namespace)
        self.kubectl("config", "set-context", "--current", "--namespace", self.namespace)
        hosts = self.get("nodes", "-l", "!node-role.kubernetes.io/control-plane")["items"]
        self.hosts: list[str] = [host["metadata"]["name"] for host in hosts]
        require(len(self.hosts) == 3, f"the cluster must have three hosts, and has {self.hosts}")
        # Clients enter through the first host, so it never crashes.
        addresses = hosts[0]["status"]["addresses"]
        self.entrance: str = next(it["address"] for it in addresses if it["type"] == "InternalIP")

    def kubectl(self, *arguments: str, given: str = "") -> str:
        command = ["kubectl", *arguments]
        ended = subprocess.run(
            command, input=given, capture_output=True, text=True, cwd=self.folder, env=self.variables, check=False
        )
        require(ended.returncode == 0, f"{' '.join(command)}: {ended.stderr.strip()}")
        return ended.stdout

    def get(self, *arguments: str) -> Any:
        return json.loads(self.kubectl("get", *arguments, "-o", "json"))

    @contextlib.contextmanager
    def started(self, lines: str, **variables: str) -> Iterator[tuple[subprocess.Popen[bytes], Callable[[], str]]]:
        """Runs lines of bash until the block ends. Yields the shell, and a function that returns its output."""
        log = self.folder / f"output-{time.monotonic_ns()}"
        with log.open("wb") as output:
            shell = subprocess.Popen(
                ["bash", "-ec", lines],
                stdin=subprocess.DEVNULL,
                stdout=output,
                stderr=output,
                cwd=self.folder,
                env=self.variables | variables,
                start_new_session=True,
            )
        try:
            yield shell, log.read_text
        finally:
            with contextlib.suppress(ProcessLookupError):
                os.killpg(shell.pid, signal.SIGKILL)
            shell.wait()
            print(log.read_text(), end="")

    def shell(self, lines: str, **variables: str) -> str:
        with self.started(lines, **variables) as (shell, output):
            until(f"the end of:\n{lines}", lambda: shell.poll() is not None)
            require(shell.returncode == 0, f"exit code {shell.returncode} of:\n{lines}")
            return output()

    def edit(self, file: str, old: str, new: str) -> None:
        path = self.folder / "examples/kubernetes" / file
        require(old in path.read_text(), f"{file} lacks {old!r}")
        path.write_text(path.read_text().replace(old, new))

    def pods(self) -> dict[str, Any]:
        return {pod["metadata"]["name"]: pod for pod in self.get("pods", "-l", "app=counter")["items"]}

    def running(self) -> set[str]:
        """The uids of the pods that are not being deleted."""
        return {it["metadata"]["uid"] for it in self.pods().values() if "deletionTimestamp" not in it["metadata"]}

    def ready(self) -> list[str]:
        def is_ready(pod: Any) -> bool:
            return any(it["type"] == "Ready" and it["status"] == "True" for it in pod["status"].get("conditions", []))

        return [name for name, pod in self.pods().items() if is_ready(pod)]

    def pod_on(self, host: str) -> str:
        return next(name for name, pod in self.pods().items() if pod["spec"]["nodeName"] == host)

    def view(self, pod: str) -> Any:
        """The answer of a pod to `GET /cluster`."""
        path = f"/api/v1/namespaces/{self.namespace}/pods/{pod}:8082/proxy/cluster"
        return json.loads(self.kubectl("get", "--request-timeout=5s", "--raw", path))

    def await_health(self, voters: int = 3) -> None:
        """Waits until there are this many pods, and each one is ready and counts on all of them."""

        def is_healthy() -> bool:
            ready = self.ready()
            if not len(ready) == len(self.running()) == len(self.pods()) == voters:
                return False
            views = [self.view(pod) for pod in ready]
            return all(view["voters"] == ready and view["tolerates"] == voters // 2 for view in views)

        until(f"{voters} healthy voters", is_healthy)

    def crash(self, host: str) -> None:
        self.crashed.add(host)
        subprocess.run([self.controller, "crash", str(self.hosts.index(host) + 1)], check=True)

    def boot(self, host: str) -> None:
        subprocess.run([self.controller, "boot", str(self.hosts.index(host) + 1)], check=True)
        self.crashed.remove(host)
        until(f"the return of {host}", lambda: self.kubectl("wait", "--for=condition=Ready", f"node/{host}"))

    def describe(self) -> None:
        self.shell("""
            kubectl get pods,pvc,jobs -o wide
            for pod in $(kubectl get pods -o name); do kubectl logs --prefix --tail=30 "$pod" || true; done""")

    def clean_up(self) -> None:
        for host in sorted(self.crashed):
            self.boot(host)
        self.kubectl("uncordon", *self.hosts)
        self.kubectl("delete", "namespace", self.namespace, "--wait=false")
