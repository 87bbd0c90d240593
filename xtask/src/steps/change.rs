//! Finds the packages and steps that a change touches.

use std::collections::BTreeSet;
use std::fs;
use std::path::{Component, Path, PathBuf};

use super::table::Step;
use crate::workspace::{self, Package, files};
use crate::{ROOT, Result, git};

/// These decide how everything is built or run.
const FOUNDATIONS: [&str; 5] = ["Cargo.toml", "Cargo.lock", ".cargo/", ".ci/steps.toml", ".ci/functions"];
/// The code of other packages does not depend on these parts of a package.
const ONLY_FOR_TESTS: [&str; 5] = ["/tests/", "/testscripts/", "/testvectors/", "/regressions/", "*.md"];
/// These files read a folder by a computed path, which `uses` cannot find.
const READERS: [(&str, &str); 2] =
    [("fuzz/targets/tests/corpora.rs", "fuzz/corpus"), ("fuzz/targets/tests/corpora.rs", "fuzz/regressions")];

pub struct Change {
    files: BTreeSet<String>,
    /// The packages whose tests may give another answer.
    packages: BTreeSet<String>,
    touches_all: bool,
}

impl Change {
    /// Includes the files that are not committed, or not tracked.
    pub fn since(commit: Option<&str>) -> Result<Change> {
        let base = match commit {
            Some(commit) => git(&["merge-base", "HEAD", commit])?,
            None => {
                // The upstream of a pushed branch has all its commits, so the main branch comes first.
                let bases = ["origin/HEAD", "origin/main", "main", "HEAD"].map(|it| git(&["merge-base", "HEAD", it]));
                bases.into_iter().find_map(Result::ok).ok_or("--changed needs a checkout of git with a commit")?
            }
        };
        let mut files = listed(&["diff", "-z", "--name-only", "--no-renames", &base])?;
        files.extend(listed(&["ls-files", "-z", "--others", "--exclude-standard"])?);
        println!("files changed since {base:.8}: {}", files.len());
        Change::of(files)
    }

    fn of(mut files: BTreeSet<String>) -> Result<Change> {
        let touches_all = files.iter().any(|file| FOUNDATIONS.iter().any(|pattern| matches(pattern, file)));
        let all = workspace::packages()?;
        let mut built = BTreeSet::new();
        // The rules of the repository read every file.
        let mut tested = BTreeSet::from(["xtask".to_owned()]);
        let uses = uses()?;
        for changed in files.clone() {
            let users = uses.iter().filter(|(_, used)| Path::new(&changed).starts_with(used)).map(|(user, _)| user);
            for file in users.chain([&changed]) {
                let owner = owner(&all, file).map(|package| package.name.clone());
                let is_for_tests = ONLY_FOR_TESTS.iter().any(|part| matches(part, file) || matches(part, &changed));
                if is_for_tests { &mut tested } else { &mut built }.extend(owner);
                files.insert(file.clone());
            }
        }
        while let Some(user) = all.iter().find(|it| !built.contains(&it.name) && !it.needs.is_disjoint(&built)) {
            built.insert(user.name.clone());
        }
        let testers = all.iter().filter(|it| touches_all || !it.tests_need.is_disjoint(&built));
        tested.extend(testers.map(|it| it.name.clone()));
        Ok(Change { files, packages: &built | &tested, touches_all })
    }

    pub fn touches(&self, step: &Step) -> bool {
        let Some(causes) = &step.touched_by else { return !self.files.is_empty() };
        let runs_changed_script = step.run.split_whitespace().any(|word| self.files.contains(word));
        self.touches_all || runs_changed_script || causes.iter().any(|cause| self.has(cause))
    }

    /// The names, with spaces between them.
    pub fn packages(&self) -> String {
        Vec::from_iter(self.packages.iter().cloned()).join(" ")
    }

    fn has(&self, cause: &str) -> bool {
        self.packages.contains(cause) || self.files.iter().any(|file| matches(cause, file))
    }
}

/// A pattern is `*END`, `/ANY_FOLDER/`, or a path from the root.
fn matches(pattern: &str, file: &str) -> bool {
    match pattern.strip_prefix('*') {
        Some(end) => file.ends_with(end),
        None if pattern.starts_with('/') => file.contains(pattern),
        None => Path::new(file).starts_with(pattern),
    }
}

fn owner<'a>(all: &'a [Package], file: &str) -> Option<&'a Package> {
    all.iter().filter(|package| Path::new(file).starts_with(&package.folder)).max_by_key(|package| &package.folder)
}

/// The pairs of a file and a path that it uses: as its original, or through a string that begins with `../`.
fn uses() -> Result<Vec<(String, PathBuf)>> {
    let mut uses = Vec::from(READERS.map(|(file, folder)| (file.to_owned(), folder.into())));
    uses.extend(crate::checkout::copies()?.into_iter().map(|(copy, original)| (copy, original.into())));
    for file in files()? {
        let path = Path::new(ROOT).join(&file);
        if file.ends_with(".rs") {
            let text = fs::read_to_string(&path).unwrap_or_default();
            let targets = text.split('"').filter(|it| it.starts_with("../") && !it.ends_with("../"));
            uses.extend(targets.map(|target| (file.clone(), beside(&file, Path::new(target)))));
        }
    }
    Ok(uses)
}

/// Resolves `..` without the file system, because the change may have deleted the target.
fn beside(file: &str, relative: &Path) -> PathBuf {
    let mut path = Path::new(file).with_file_name("");
    for part in relative.components() {
        match part {
            Component::ParentDir => _ = path.pop(),
            part => path.push(part),
        }
    }
    path
}

fn listed(arguments: &[&str]) -> Result<BTreeSet<String>> {
    Ok(git(arguments)?.split_terminator('\0').map(str::to_owned).collect())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::steps::Table;

    /// Each word is a package or a step.
    #[track_caller]
    fn assert_touches(file: &str, touched: &str, spared: &str) {
        let change = Change::of([file.to_owned()].into()).unwrap();
        let table = Table::read().unwrap();
        let has = |word: &&str| table.named(word).map_or(change.packages.contains(*word), |step| change.touches(step));
        let found: Vec<&str> = touched.split(' ').chain(spared.split_whitespace()).filter(has).collect();
        assert_eq!(found.join(" "), touched, "{file}");
    }

    #[test]
    fn a_change_touches_the_users_of_its_code() {
        let users = "slimcluster-queue slimcluster-outbox book webhooks tests lints page sqlx";
        assert_touches("crates/queue/src/lib.rs", users, "slimcluster slimcluster-vfs worlds scripts");
        assert_touches("crates/queue/tests/queue/main.rs", "slimcluster-queue tests", "slimcluster-outbox page");
        assert_touches("crates/sim/src/lib.rs", "slimcluster-queue worlds", "slimcluster-outbox");
        assert_touches("Cargo.lock", "slimcluster-core worlds sqlx", "");
        assert_touches(".ci/openapi", "openapi scripts", "worlds");
    }

    #[test]
    fn a_change_touches_the_readers_of_its_file() {
        assert_touches("docs/use/queues.md", "book xtask", "slimcluster-queue");
        assert_touches("docs/reference/metrics.md", "book", "slimcluster");
        assert_touches("examples/kubernetes/deployment.yaml", "slimcluster-cli", "slimcluster");
        assert_touches("fuzz/corpus/run.hex", "slimcluster-fuzz-targets", "slimcluster");
    }

    #[test]
    fn each_cause_in_the_table_exists() {
        let everything = Change::of(files().unwrap()).unwrap();
        for cause in Table::read().unwrap().all().flat_map(|step| step.touched_by.iter().flatten()) {
            assert!(everything.has(cause), "{cause} is no package, and matches no file");
        }
    }

    #[test]
    fn a_change_touches_the_steps_that_build_or_run_it() {
        assert_touches("crates/cli/src/main.rs", "cli-page", "demo");
        for tests in ["crates/core/tests/protocols", "crates/wal/tests/log", "crates/pages/tests/pages"] {
            assert_touches(&format!("{tests}/main.rs"), "mutant-lints long-tests", "worlds");
        }
        let trials = "rolling-upgrade conversion torture torture-conversion";
        assert_touches("compatibility/unpack-release", trials, "worlds");
        assert_touches("compatibility/etcd-clients/requirements.txt", "etcd-clients sqlite-programs", "worlds");
    }
}
