//! Small files in the state folder. Writes are atomic, and durable on return.

use std::io::{self, Write as _};
use std::path::Path;

use serde::Serialize;
use serde::de::DeserializeOwned;
use serde_json::{Value, json};
use twin_small_file::read_small_file;

use crate::limits::STATE_FILE_BYTES_MAX;

/// The format version of the JSON state files.
const VERSION: u32 = 1;

/// Reads a state file.
pub(crate) fn read(path: &Path) -> io::Result<Vec<u8>> {
    Ok(read_small_file(path, STATE_FILE_BYTES_MAX)?)
}

/// Writes `folder/name`.
pub(crate) fn write(folder: &Path, name: &str, bytes: &[u8]) -> io::Result<()> {
    let fresh = folder.join(format!(".{name}.new"));
    let mut file = std::fs::File::create(&fresh)?;
    file.write_all(bytes)?;
    file.sync_all()?;
    std::fs::rename(&fresh, folder.join(name))?;
    std::fs::File::open(folder)?.sync_all()
}

/// Reads the member `member` of a JSON state file. A missing file gives the default, and invalid content gives a
/// message.
pub(crate) fn load<T: DeserializeOwned + Default>(path: &Path, member: &str) -> io::Result<Result<T, String>> {
    let bytes = match read(path) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(Ok(T::default())),
        bytes => bytes?,
    };
    Ok(serde_json::from_slice(&bytes).map_err(|error| error.to_string()).and_then(|file: Value| {
        if file["version"] != VERSION {
            return Err(format!("unsupported version {}, expected {VERSION}", file["version"]));
        }
        T::deserialize(&file[member]).map_err(|error| error.to_string())
    }))
}

/// Writes a JSON state file for [`load`].
pub(crate) fn save(folder: &Path, name: &str, member: &str, content: &impl Serialize) -> io::Result<()> {
    write(folder, name, json!({ "version": VERSION, member: content }).to_string().as_bytes())
}
