"""Programs that were written for a SQLite file run on three copies. `.ci/sqlite-programs` builds and runs them."""

from pathlib import Path

import pytest

from clients import Atuin, Bizi, Notes, Rebuilderd, Sessions
from copies import started_together
from trial import run_trial


def test_atuin_on_sqlx(tmp_path: Path) -> None:
    with started_together(tmp_path, ["new-sqlite atuin"] * 3) as copies:
        run_trial(copies, Atuin(copies[0].address))


def test_tower_sessions_on_sqlx(tmp_path: Path) -> None:
    with started_together(tmp_path, ["new-sqlite sessions"] * 3) as copies:
        run_trial(copies, Sessions())


def test_rebuilderd_on_diesel(tmp_path: Path) -> None:
    with started_together(tmp_path, ["new-sqlite rebuilderd"] * 3) as copies:
        run_trial(copies, Rebuilderd())


def test_bizi_on_sea_orm(tmp_path: Path) -> None:
    with started_together(tmp_path, ["old-sqlite bizi"] * 3) as copies:
        run_trial(copies, Bizi(tmp_path / "projects"))


@pytest.mark.parametrize("third", ["old-sqlite", "new-sqlite"])
def test_two_versions_of_sqlite_write_one_table(tmp_path: Path, third: str) -> None:
    with started_together(tmp_path, ["old-sqlite notes", "new-sqlite notes", f"{third} notes"]) as copies:
        versions = [copy.inspect("/version")[0] for copy in copies]
        print(f"\nSQLite {versions}", end="")
        assert len(set(versions)) == 2
        run_trial(copies, Notes())


def test_the_trial_fails_with_a_plain_file_for_each_copy(tmp_path: Path) -> None:
    with started_together(tmp_path, ["new-sqlite notes-in-a-plain-file"] * 3) as copies:
        with pytest.raises(AssertionError, match=r"lacks \d+ of \d+ acknowledged writes") as failure:
            run_trial(copies, Notes())
        print(failure.value)
