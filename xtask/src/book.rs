//! The repository rules for the book: every reference to a page leads somewhere, and its examples are tested code.

use crate::rules::Tree;

const CONFIGURATION: &str = "docs/book.toml";
const DRIVERS: &str = "docs/sqlite-drivers.md";
/// The tests that run the recipes of [`DRIVERS`].
pub const RECIPES: &str = "compatibility/driver-recipes/tests/recipes.rs";
/// Includes the pages whose examples rustdoc tests.
const EXAMPLES: &str = "xtask/book/src/lib.rs";

/// Each link leads to a file, and to a heading that it has. The book links only to itself, to source files, to folders
/// and to the web, because mdBook shows no other page.
pub fn links(tree: &Tree) -> Vec<String> {
    let mut found = Vec::new();
    // The pages in `crates` are read outside the repository.
    let is_document = |path: &str| path.ends_with(".md") && !path.starts_with("crates/");
    for (path, text) in tree.iter().filter(|(path, _)| is_document(path)) {
        for link in text.split("](").skip(1).filter_map(|rest| rest.split(')').next()) {
            let (file, anchor) = link.split_once('#').unwrap_or((link, ""));
            let target = resolved(path, file);
            // A web page of a folder shows its README.
            let readme = format!("{target}/README.md");
            if tree.contains_key(&readme) && !has_heading(tree, &readme, anchor) {
                found.push(format!("{path} links to {link}, which is no heading of {readme}"));
            }
            if link.contains("://") || !target.ends_with(".md") && !target.ends_with(".rs") {
                continue;
            }
            let leaves_book = path.starts_with("docs/") && !target.starts_with("docs/") && target.ends_with(".md");
            if leaves_book || !has_heading(tree, &target, anchor) {
                found.push(format!("{path} links to {link}, which is no page or heading of the book"));
            }
        }
    }
    found
}

/// Comments and manifests name a page by its path from the root, and that page exists.
pub fn named_pages(tree: &Tree) -> Vec<String> {
    let mut found = Vec::new();
    // The tests of this package make up pages.
    for (path, text) in tree.iter().filter(|(path, _)| !path.starts_with("xtask/")) {
        let words = text.split(|c: char| !c.is_alphanumeric() && !"/.-".contains(c));
        let paths = words.map(|word| word.trim_end_matches('.'));
        let pages = paths.filter(|word| word.starts_with("docs/") && word.ends_with(".md"));
        let missing = pages.filter(|page| !tree.contains_key(*page));
        found.extend(missing.map(|page| format!("{path} names {page}, which is missing")));
    }
    found
}

/// The address of a moved page redirects to a page and a heading that exist.
pub fn redirects(tree: &Tree) -> Vec<String> {
    let lines = tree.get(CONFIGURATION).into_iter().flat_map(|text| text.lines());
    let pairs = lines.filter_map(|line| line.strip_prefix("\"/")?.strip_suffix('"')?.split_once("\" = \""));
    let mut found = Vec::new();
    for (old, new) in pairs {
        let (file, anchor) = new.split_once('#').unwrap_or((new, ""));
        let target = resolved(&format!("docs/{old}"), &file.replace(".html", ".md"));
        if !has_heading(tree, &target, anchor) {
            found.push(format!("{CONFIGURATION} redirects {old} to {new}, which is no page or heading of the book"));
        }
    }
    found
}

/// A doctest of this workspace cannot use most drivers, because they link another SQLite. So each block of their
/// page that rustdoc ignores must stand in a test that has these drivers.
pub fn recipes(tree: &Tree) -> Vec<String> {
    let [page, tests] = [DRIVERS, RECIPES].map(|path| tree.get(path).map(String::as_str).unwrap_or_default());
    let without_gaps = |code: &str| code.split_whitespace().collect::<String>();
    let blocks = page.split("```rust,ignore\n").skip(1).filter_map(|rest| rest.split("```").next());
    let untested = blocks.filter(|block| !without_gaps(tests).contains(&without_gaps(block)));
    untested.map(|block| format!("{RECIPES} lacks this recipe of {DRIVERS}:\n{block}")).collect()
}

/// Rustdoc gets each page that has an example for it.
pub fn examples(tree: &Tree) -> Vec<String> {
    let tested = tree.get(EXAMPLES).map(String::as_str).unwrap_or_default();
    let begins_example = |line: &str| line.starts_with("```rust") && line != "```rust,ignore";
    let mut found = Vec::new();
    for (path, text) in tree.iter().filter(|(path, _)| path.starts_with("docs/")) {
        if text.lines().map(str::trim).any(begins_example) && !tested.contains(&format!("/{path}\"")) {
            found.push(format!("{path} has an untested example: include the page in {EXAMPLES}"));
        }
    }
    found
}

/// A package names a page by its path. In a copy, the relative links would be dead.
pub fn copies(tree: &Tree) -> Vec<String> {
    let is_page = |path: &&String| path.starts_with("crates/") && path.ends_with(".md");
    let pages = tree.keys().filter(is_page).filter(|path| !path.ends_with("/README.md"));
    pages.map(|path| format!("{path}: a package has only its README, so put this page into the book")).collect()
}

fn resolved(page: &str, link: &str) -> String {
    let mut parts: Vec<&str> = page.split('/').collect();
    if !link.is_empty() {
        parts.pop();
        link.split('/').for_each(|part| if part == ".." { _ = parts.pop() } else { parts.push(part) });
    }
    parts.join("/")
}

/// An empty anchor stands for the top of the page.
fn has_heading(tree: &Tree, page: &str, anchor: &str) -> bool {
    tree.get(page).is_some_and(|text| anchor.is_empty() || anchors(text).any(|it| it == anchor))
}

fn anchors(page: &str) -> impl Iterator<Item = String> {
    let titles = page.lines().filter(|line| line.starts_with('#')).map(|line| line.trim_start_matches(['#', ' ']));
    let is_dropped = |c: char| !c.is_alphanumeric() && !"-_".contains(c);
    titles.map(move |title| title.to_lowercase().replace(' ', "-").replace(is_dropped, ""))
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Counts the violations in a repository with the page `docs/use/a.md` and these files.
    fn violations(rule: fn(&Tree) -> Vec<String>, files: &[(&str, &str)]) -> usize {
        let files = [("docs/use/a.md", "## The `b`, too")].iter().chain(files);
        rule(&files.map(|(path, text)| (path.to_string(), text.to_string())).collect()).len()
    }

    #[test]
    fn a_broken_link_is_found() {
        let lost = |path, text| violations(links, &[(path, text), ("README.md", "")]);
        assert_eq!(lost("docs/use/c.md", "# C\n[a](../use/a.md#the-b-too), [c](#c), [d](https://d/d.md)"), 0);
        assert_eq!(lost("docs/use/c.md", "[a](a.md#b), [b](b.md), [a](../a.md), [readme](../../README.md)"), 4);
        assert_eq!(lost("examples/README.md", "[a](../docs/use/a.md), [b](../docs/use/b.md)"), 1);
        assert_eq!(lost("examples/README.md", "# C\n[c](../examples#c), [d](../examples#d)"), 1);
    }

    #[test]
    fn the_name_of_a_moved_page_is_found() {
        assert_eq!(violations(named_pages, &[("a.yaml", "# See docs/use/a.md. Or `docs/use/a.md`.")]), 0);
        assert_eq!(violations(named_pages, &[("a.yaml", "# See docs/use/b.md. Or `docs/a.md`.")]), 2);
    }

    #[test]
    fn a_redirect_to_nowhere_is_found() {
        let lost = |text| violations(redirects, &[(CONFIGURATION, text)]);
        assert_eq!(lost(r#""/old/b.html" = "../use/a.html#the-b-too""#), 0);
        assert_eq!(lost(r#""/old/b.html" = "a.html""#), 1);
        assert_eq!(lost(r#""/use/b.html" = "a.html#b""#), 1);
    }

    #[test]
    fn a_page_with_an_untested_example_is_found() {
        let page = ("docs/b.md", "* A list\n  ```rust,no_run\n  b();\n  ```");
        assert_eq!(violations(examples, &[page]), 1);
        assert_eq!(violations(examples, &[page, (EXAMPLES, r#"include_str!("../docs/b.md")"#)]), 0);
        assert_eq!(violations(examples, &[("docs/b.md", "```rust,ignore\nb();\n```")]), 0);
    }

    #[test]
    fn a_page_in_a_package_is_found() {
        assert_eq!(violations(copies, &[("crates/a/README.md", ""), ("crates/a/guide.md", "")]), 1);
    }

    #[test]
    fn an_untested_recipe_is_found() {
        let page = (DRIVERS, "```rust,ignore\nlet a = 1;\n\nb(a);\n```\n```rust\nc();\n```");
        assert_eq!(violations(recipes, &[page, (RECIPES, "fn test() {\n    let a = 1;\n    b(a);\n}")]), 0);
        assert_eq!(violations(recipes, &[page, (RECIPES, "fn test() {\n    let a = 2;\n    b(a);\n}")]), 1);
    }
}
