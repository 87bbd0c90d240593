//! The notes with an engine-free command, which needs format version 5.

use serde::{Deserialize, Serialize};

pub type Memos = super::notes::NotesOf<Memo>;

#[derive(Serialize, Deserialize)]
pub enum Memo {
    #[serde(rename = "\u{1}add")]
    Add(String),
}

impl From<Memo> for String {
    fn from(Memo::Add(text): Memo) -> String {
        text
    }
}
