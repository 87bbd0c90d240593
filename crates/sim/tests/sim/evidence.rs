//! The documents state how many situations and mutants there are. These numbers must be those of the code.

use slimcluster_core::base::situations::Situation;

const CORRECTNESS: &str = include_str!("../../../../contributing/CORRECTNESS.md");
const README: &str = include_str!("../../../../README.md");
/// The type `Mutant` exists only with the feature `mutants`, so the test counts the lines of its table.
const MUTANTS: &str = include_str!("../../../core/src/base/mutants.rs");

/// The numbers that stand right before `noun`, such as 158 in "158 mutants".
fn counts(page: &str, noun: &str) -> Vec<usize> {
    let words: Vec<&str> = page.split_whitespace().collect();
    words.windows(2).filter(|pair| pair[1].starts_with(noun)).filter_map(|pair| pair[0].parse().ok()).collect()
}

#[test]
fn the_page_has_the_number_of_situations() {
    assert_eq!(counts(CORRECTNESS, "situations"), [Situation::ALL.len()], "correct CORRECTNESS.md");
}

#[test]
fn the_pages_have_the_number_of_mutants() {
    let mutants = MUTANTS.lines().filter(|line| line.contains(" = \"") && line.ends_with("\",")).count();
    assert_eq!(counts(CORRECTNESS, "mutants"), [mutants], "correct CORRECTNESS.md");
    assert_eq!(counts(README, "mutants"), [mutants], "correct README.md");
}
