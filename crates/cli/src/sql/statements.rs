//! Cuts SQL into statements, by the rules of `sqlite3_complete`.

/// One statement, without the comments before it.
#[derive(Debug, PartialEq, Eq)]
pub struct Statement {
    pub sql: String,
    pub line: u64,
    /// Its first words, in lower case.
    words: Vec<String>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Kind {
    Begin,
    Savepoint,
    Commit,
    Rollback,
    /// It may change the connection for later statements.
    Setting,
    Other,
}

/// Enough for `EXPLAIN QUERY PLAN CREATE TEMP TRIGGER`.
const WORDS_KEPT: usize = 6;

/// Takes the input line by line.
#[derive(Default)]
pub struct Splitter {
    current: Option<Statement>,
    /// The end of the text, name or comment that is open.
    closing: Option<&'static str>,
    /// How much of `; END` the last tokens are.
    ending: u8,
}

impl Splitter {
    /// `text` includes its line break. Returns the statements that end in it.
    pub fn push(&mut self, line: u64, mut text: &str) -> Vec<Statement> {
        let mut complete = Vec::new();
        while !text.is_empty() {
            let (length, is_token) = self.next_part(text);
            let part;
            (part, text) = text.split_at(length);
            if is_token && part != ";" {
                self.current.get_or_insert(Statement { sql: String::new(), line, words: Vec::new() });
            }
            let Some(current) = &mut self.current else { continue };
            current.sql.push_str(part);
            if !is_token {
                continue;
            }
            current.words.extend((current.words.len() < WORDS_KEPT).then(|| part.to_lowercase()));
            if part == ";" && (!current.is_trigger() || self.ending == 2) {
                complete.extend(self.current.take());
            }
            self.ending = if self.ending == 1 && part.eq_ignore_ascii_case("end") { 2 } else { u8::from(part == ";") };
        }
        complete
    }

    pub fn is_idle(&self) -> bool {
        self.current.is_none() && self.closing.is_none()
    }

    /// The last statement needs no semicolon.
    pub fn finish(&mut self) -> Option<Statement> {
        std::mem::take(self).current
    }

    /// The length of the next part, and whether it begins a token.
    fn next_part(&mut self, text: &str) -> (usize, bool) {
        if let Some(closing) = self.closing {
            let end = text.find(closing).inspect(|_| self.closing = None);
            return (end.map_or(text.len(), |at| at + closing.len()), false);
        }
        let pairs = [("'", "'"), ("\"", "\""), ("`", "`"), ("[", "]"), ("--", "\n"), ("/*", "*/")];
        if let Some((opening, closing)) = pairs.into_iter().find(|(opening, _)| text.starts_with(opening)) {
            self.closing = Some(closing);
            return (opening.len(), opening.len() == 1);
        }
        let word = text.find(|it: char| it.is_ascii() && !it.is_ascii_alphanumeric() && !"_$".contains(it));
        (word.unwrap_or(text.len()).max(1), !text.as_bytes()[0].is_ascii_whitespace())
    }
}

impl Statement {
    pub fn kind(&self) -> Kind {
        let words = self.words();
        match words[..] {
            ["begin", ..] => Kind::Begin,
            ["savepoint", ..] => Kind::Savepoint,
            ["commit" | "end", ..] => Kind::Commit,
            ["rollback", ..] if !words.contains(&"to") => Kind::Rollback,
            ["pragma", "foreign_keys" | "legacy_alter_table" | "recursive_triggers", "=" | "(", ..] => Kind::Setting,
            _ => Kind::Other,
        }
    }

    /// Within a transaction, SQLite ignores a pragma that switches foreign keys off. A later `DROP` would delete rows.
    pub fn check_for_transaction(&self) -> Result<(), String> {
        match self.words()[..] {
            ["pragma", "foreign_keys", "=" | "(", value, ..] if !["on", "1", "true", "yes"].contains(&value) => {
                Err(format!("line {} has no effect in a transaction: move it to the beginning", self.line))
            }
            _ => Ok(()),
        }
    }

    pub fn writes_schema(&self) -> bool {
        self.words().starts_with(&["pragma", "writable_schema"])
    }

    /// The first words, without the schema of a pragma.
    fn words(&self) -> Vec<&str> {
        let mut words: Vec<&str> = self.words.iter().map(String::as_str).collect();
        if let ["pragma", _, ".", ..] = words[..] {
            words.drain(1..3);
        }
        words
    }

    fn is_trigger(&self) -> bool {
        let is_filler = |word: &&String| ["explain", "query", "plan", "temp", "temporary"].contains(&word.as_str());
        self.words.iter().filter(|word| !is_filler(word)).take(2).eq(["create", "trigger"])
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_semicolon_outside_texts_comments_and_triggers_ends_a_statement() {
        let expected = [
            ("SELECT 'é'';\r\n;', [;], \";\" /* ; ' */ -- ;\n, 1-2;", Kind::Other),
            ("create temp trigger t after insert on a begin select case 1 when 1 then 2 end;\n END ;", Kind::Other),
            ("BEGIN IMMEDIATE;", Kind::Begin),
            ("rollback transaction to a;", Kind::Other),
            ("PRAGMA foreign_keys=OFF;", Kind::Setting),
            ("End;", Kind::Commit),
            ("ROLLBACK", Kind::Rollback),
        ];
        let script = expected.map(|(sql, _)| sql).join(" ; -- it's\n/* a\n; */");
        let mut splitter = Splitter::default();
        let mut found: Vec<_> =
            (1..).zip(script.split_inclusive('\n')).flat_map(|(n, it)| splitter.push(n, it)).collect();
        found.extend(splitter.finish());
        assert_eq!(found.iter().map(|it| (it.sql.as_str(), it.kind())).collect::<Vec<_>>(), expected);
        assert_eq!(found[1].line, 5);
    }
}
