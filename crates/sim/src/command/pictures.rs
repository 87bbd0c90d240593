//! `pictures` writes the pictures of the book into a folder.

use std::path::Path;

use slimcluster_sim::special::pictures::draw;

use super::arguments::{Arguments, USAGE, say};

pub(super) fn write(arguments: &Arguments) -> Result<bool, String> {
    let folder = Path::new(arguments.alone().ok_or(USAGE)?);
    for picture in draw().map_err(|violation| violation.to_string())? {
        let path = folder.join(picture.file);
        let written = std::fs::create_dir_all(folder).and_then(|()| std::fs::write(&path, picture.svg));
        written.map_err(|error| format!("{} cannot be written: {error}", path.display()))?;
        say!("{}", path.display());
    }
    Ok(true)
}
