//! `slimcluster sql --import FILE --table ..` after new rows have taken the keys of deleted ones.

use rusqlite::Connection;

use super::assert_says;
use super::shell::Shell;

const SCHEMA: &str = "CREATE TABLE Albums (id INTEGER PRIMARY KEY, owner TEXT);
    CREATE TABLE photos (id TEXT PRIMARY KEY, album REFERENCES ALBUMS ON DELETE CASCADE, title);";
const ROWS: &str = "INSERT INTO albums VALUES (10, 'Ada'), (11, 'Ben'), (12, 'Cem');
    INSERT INTO photos VALUES (1, 10, 'lake'), (2, 11, 'hill'), (3, 12, 'town');";
/// Dee gets the id 11.
const REUSE: &str = "DELETE FROM photos WHERE album > 10; DELETE FROM albums WHERE id > 10;
    INSERT INTO albums (owner) VALUES ('Dee')";
const BOTH: &str = "albums --table photos";

/// Writes the file, applies `since` to the database, and restores the tables. An error must have changed nothing.
fn restore(shell: &Shell, schema: &str, since: &str, tables: &str) -> Result<String, String> {
    shell.save("old.db", "");
    Connection::open(shell.folder.path().join("old.db")).unwrap().execute_batch(&format!("{schema}{ROWS}")).unwrap();
    let script = format!("DROP TABLE IF EXISTS photos; DROP TABLE IF EXISTS albums; {schema}{ROWS}{since}");
    shell.run("plain --write", &script).unwrap();
    let before = shell.run("plain", ".dump");
    let result = shell.run(&format!("plain --write --table {tables} --import"), "old.db");
    assert!(result.is_ok() || shell.run("plain", ".dump") == before, "{schema} {since}");
    result
}

#[tokio::test(flavor = "multi_thread")]
async fn a_restore_fails_if_it_could_mix_up_old_and_new_rows() {
    let shell = Shell::start().await;
    let assert_refused = |schema: &str, since: &str, tables: &str, row: &str| {
        let error = restore(&shell, schema, since, tables).expect_err(&format!("{schema} {since} {tables}"));
        assert_says(error.clone(), &format!("the row of {row} has other values"));
        assert_says(error, "--into NEW_TABLE");
    };
    let album = "\"albums\" with the key 11";
    // The albums alone would bring back album 12, after which album 11 would seem to be only updated.
    for tables in [BOTH, "photos --table albums --no-triggers", "photos", "albums"] {
        assert_refused(SCHEMA, REUSE, tables, album);
    }
    assert_refused(SCHEMA, &format!("{REUSE}; DROP TABLE photos"), "photos", album);
    assert_refused(SCHEMA, &format!("{REUSE}; ALTER TABLE albums ADD cover"), "photos", album);
    assert_refused(&SCHEMA.replace("REFERENCES ALBUMS ON DELETE CASCADE", ""), REUSE, BOTH, album);

    // The program reuses a key itself.
    let replaced = "DELETE FROM albums WHERE id = 11; INSERT INTO albums VALUES (11, 'Dee')";
    assert_refused(SCHEMA, replaced, BOTH, album);
    let unique_text = SCHEMA.replace("id INTEGER PRIMARY KEY", "id TEXT UNIQUE").replace("ALBUMS", "albums (id)");
    let unique_text = unique_text.replace("owner TEXT", "owner PRIMARY KEY");
    assert_refused(&unique_text, replaced, BOTH, "\"albums\" with the key '11'");

    // Album 12 would return without its photo.
    let new_photo = "DELETE FROM albums WHERE id = 12; INSERT INTO photos (album, title) VALUES (10, 'boat')";
    assert_refused(&SCHEMA.replace("id TEXT", "id INTEGER"), new_photo, BOTH, "\"photos\" with the key 3");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_restore_works_beside_rows_that_were_only_updated() {
    let shell = Shell::start().await;
    let updated = |id| format!("DELETE FROM photos; UPDATE albums SET owner = 'Eve' WHERE id = {id}");
    let counted = SCHEMA.replace("INTEGER PRIMARY KEY", "INTEGER PRIMARY KEY AUTOINCREMENT");
    let named = SCHEMA.replace("INTEGER PRIMARY KEY", "TEXT PRIMARY KEY");
    let undeclared = SCHEMA.replace("REFERENCES ALBUMS ON DELETE CASCADE", "");
    let deleted = "DELETE FROM photos WHERE album = 11; DELETE FROM albums WHERE id = 11;
        UPDATE albums SET owner = 'Eve'; INSERT INTO albums (owner) VALUES ('Dee')";
    for (schema, since, tables, count) in [
        (SCHEMA, deleted, BOTH, 2),
        (&undeclared, deleted, BOTH, 2),
        (SCHEMA, "DROP TABLE photos; DROP TABLE albums", BOTH, 6),
        (SCHEMA, "DELETE FROM photos; ALTER TABLE albums RENAME owner TO artist", "photos", 3),
        // Album 12 is unchanged, so SQLite cannot have reused the id 11.
        (SCHEMA, &updated(11), "photos", 3),
        (&counted, &updated(12), "photos", 3),
        (&counted, &updated(12), BOTH, 3),
        (&named, &updated(12), "photos", 3),
        (SCHEMA, &format!("{}; DELETE FROM albums WHERE id = 10", updated(12)), "albums", 1),
        (SCHEMA, REUSE, "photos --into old", 3),
    ] {
        let answer = restore(&shell, schema, since, tables).unwrap_or_else(|error| panic!("{since}: {error}"));
        assert_says(answer, &format!("rows imported: {count}\n"));
    }
}
