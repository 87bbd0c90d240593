//! SQLite holds blocks of the shared cache while checkpoints overwrite them.

use super::*;

#[tokio::test]
async fn an_open_query_keeps_its_rows_while_their_cached_blocks_are_replaced() {
    let data = tempfile::tempdir().unwrap();
    let copies = copies_in(1, data.path()).await;
    let (reader, writer) = (connect(&copies[0]), connect(&copies[0]));
    run(&writer, &format!("{}; CREATE TABLE other (a)", fill(1_500)));
    let rewrite = |letter: char| {
        let text = letter.to_string().repeat(1_000);
        writer.execute("UPDATE t SET a = ?", [&text]).unwrap();
        let in_main_file = || std::fs::read(main_file(data.path(), 0)).unwrap().into_iter();
        wait_until(|| in_main_file().filter(|byte| *byte == letter as u8).count() >= 1_500_000);
        let names = || main_file(data.path(), 0).parent().unwrap().read_dir().unwrap().flatten();
        wait_until(|| names().all(|file| !file.file_name().to_string_lossy().starts_with("blocks-")));
        // The next commit drops the layer that the checkpoint has copied.
        run(&writer, "INSERT INTO other VALUES (1)");
        text
    };
    let old = rewrite('x');
    assert_sound(&reader);
    let mut query = reader.prepare("SELECT a FROM t").unwrap();
    let mut rows = query.query_map((), |row| row.get::<_, String>(0)).unwrap();
    assert_eq!(rows.next().unwrap().unwrap(), old);
    let new = rewrite('y');
    assert_eq!(rows.filter(|row| *row.as_ref().unwrap() == old).count(), 1_499);
    assert_eq!(one::<String>(&reader, "SELECT group_concat(DISTINCT a) FROM t"), new);
    assert_sound(&reader);
}
