"""A client for the HTTP interface of each program. `trial.Client` describes the methods."""

import json
from pathlib import Path
from uuid import UUID

from copies import request


def text(number: int) -> str:
    """Returns up to 6 kB, so some rows need overflow pages."""
    return f"{number:07} " * (1 + number * 37 % 750)


class Atuin:
    """Uploads records of shell history. The account from one copy must work on all copies."""

    HOST = str(UUID(int=1))

    def __init__(self, address: str) -> None:
        account = {"username": "trial", "email": "trial@example.invalid", "password": "trial"}
        self.headers = {"Authorization": f"Token {request(address, '/register', account).body['session']}"}

    def write(self, address: str, number: int) -> str:
        key = str(UUID(int=number))
        record = {
            "id": key,
            "idx": number,
            "host": {"id": self.HOST, "name": ""},
            "timestamp": number,
            "version": "v0",
            "tag": "history",
            "data": {"data": text(number), "content_encryption_key": "key"},
        }
        request(address, "/api/v0/record", [record], self.headers)
        return key

    def holds(self, address: str, writes: dict[int, str]) -> set[int]:
        path = f"/api/v0/record/next?host={self.HOST}&tag=history&count={max(writes) + 1}"
        texts = {record["id"]: record["data"]["data"] for record in request(address, path, headers=self.headers).body}
        return {number for number, key in writes.items() if texts.get(key) == text(number)}


class Sessions:
    """Begins a session with each write."""

    def write(self, address: str, number: int) -> str:
        return request(address, "/text", text(number)).cookie

    def holds(self, address: str, writes: dict[int, str]) -> set[int]:
        return {n for n, key in writes.items() if request(address, "/text", headers={"Cookie": key}).body == text(n)}


class Rebuilderd:
    """Registers workers."""

    def write(self, address: str, number: int) -> str:
        request(address, "/api/v1/workers", {"name": text(number)}, {"X-Worker-Key": str(number)})
        return text(number)

    def holds(self, address: str, writes: dict[int, str]) -> set[int]:
        names = {worker["name"] for worker in request(address, "/api/v1/workers").body["records"]}
        return {number for number, key in writes.items() if key in names}


class Bizi:
    """Starts tasks without a command. Each task has its own project, because the server merges equal runs."""

    def __init__(self, folder: Path) -> None:
        self.folder = folder

    def write(self, address: str, number: int) -> str:
        project = self.folder / str(number)
        project.mkdir(parents=True)
        (project / "task.config.json").write_text(json.dumps({"tasks": {"build": {}}}))
        return request(address, "/api/tasks/run", {"task": "build", "cwd": str(project)}).body["runId"]

    def holds(self, address: str, writes: dict[int, str]) -> set[int]:
        def runs(number: int) -> list[str]:
            answer = request(address, f"/api/tasks/runs?cwd={self.folder / str(number)}")
            return [run["id"] for run in answer.body["taskRuns"]]

        return {number for number, key in writes.items() if runs(number) == [key]}


class Notes:
    def write(self, address: str, number: int) -> str:
        request(address, "/notes", text(number))
        return text(number)

    def holds(self, address: str, writes: dict[int, str]) -> set[int]:
        notes = set(request(address, "/notes").body)
        return {number for number, key in writes.items() if key in notes}
