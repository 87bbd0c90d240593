//! The corpus of a target is one file, `fuzz/corpus/TARGET.hex`, because thousands of tiny files would swamp the
//! repository. Each line is one input in hexadecimal. The lines are sorted, so a diff shows the inputs that changed.

use std::collections::BTreeSet;

/// Returns the text of a corpus with these inputs.
pub fn pack(inputs: &BTreeSet<Vec<u8>>) -> String {
    inputs.iter().map(|input| hex::encode(input) + "\n").collect()
}

/// Returns the inputs of a corpus, in the order of their lines.
pub fn unpack(text: &str) -> Result<Vec<Vec<u8>>, String> {
    let input = |(number, line): (usize, &str)| {
        hex::decode(line).map_err(|_| format!("line {number} must consist of pairs of hexadecimal digits"))
    };
    (1..).zip(text.lines()).map(input).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn inputs_come_back_unchanged() {
        let inputs = [vec![], vec![0, 10], vec![255]];
        let text = pack(&BTreeSet::from(inputs.clone()));
        assert_eq!(text, "\n000a\nff\n");
        assert_eq!(unpack(&text).unwrap(), inputs);
    }

    #[test]
    fn a_wrong_line_is_named() {
        for text in ["00\nabc", "00\nxy", "00\n\u{e9}"] {
            assert!(unpack(text).unwrap_err().starts_with("line 2 "), "{text}");
        }
    }
}
