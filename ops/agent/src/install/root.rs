//! Both ends of the socket to the unit that runs installers as root.
//!
//! The agent sends a line of JSON and the file, and gets a line of JSON with the outcome.
//!
//! **Invariant:** the unit trusts nothing from the agent. It verifies its own copy of the file, by its own reading of the settings.

use std::io::{BufRead as _, Read as _};
use std::path::Path;

use serde::{Deserialize, Serialize};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::UnixStream;
use twin_gateway::TwinId;
use twin_gateway_content::ContentFile;

use super::command;
use super::settings::Installer;
use crate::limits::{INSTALL_FILE_BYTES_MAX, INSTALLED_BYTES_MAX, ROOT_COPY_TIME};

#[derive(Serialize, Deserialize)]
struct RootRequest {
    installer: String,
    twin: TwinId,
    signature: String,
    bytes: u64,
}

/// The agent's end.
pub(super) async fn ask(socket: &Path, installer: &Installer, twin: &TwinId, file: &ContentFile) -> Result<(), String> {
    let signature = file.signature().unwrap_or_default();
    let request =
        RootRequest { installer: installer.name.clone(), twin: twin.clone(), signature, bytes: file.size_bytes() };
    let exchange = async {
        let mut stream = UnixStream::connect(socket).await?;
        stream.write_all(format!("{}\n", serde_json::to_string(&request)?).as_bytes()).await?;
        let mut source = std::fs::File::open(file.path())?;
        let mut buffer = vec![0; 64 << 10];
        // A unit that refuses the request stops reading, and its answer says why.
        while let read @ 1.. = tokio::task::block_in_place(|| source.read(&mut buffer))?
            && stream.write_all(&buffer[..read]).await.is_ok()
        {}
        let mut answer = Vec::new();
        drop(stream.take(INSTALL_FILE_BYTES_MAX).read_to_end(&mut answer).await);
        anyhow::Ok(serde_json::from_slice::<Result<(), String>>(&answer)?)
    };
    let answer = tokio::time::timeout(installer.timeout() + ROOT_COPY_TIME, exchange)
        .await
        .map_err(anyhow::Error::from)
        .flatten();
    answer.map_err(|error| format!("the root unit at {} did not answer: {error}", socket.display()))?
}

/// `twin-agent install`: serves one request on standard input.
pub(crate) async fn serve(installers: &Path, directory: &Path) -> anyhow::Result<bool> {
    let copy = directory.join(std::process::id().to_string());
    let outcome = match receive(installers, &copy) {
        Ok((installer, twin, version)) => command::install(&installer, &twin, &version, &copy).await,
        Err(error) => Err(format!("{error:#}")),
    };
    drop(std::fs::remove_file(copy));
    println!("{}", serde_json::to_string(&outcome)?);
    Ok(true)
}

/// Copies and verifies the file. Returns its installer, twin and version.
fn receive(installers: &Path, copy: &Path) -> anyhow::Result<(Installer, TwinId, String)> {
    let mut input = std::io::stdin().lock();
    let mut line = String::new();
    input.by_ref().take(INSTALL_FILE_BYTES_MAX).read_line(&mut line)?;
    let RootRequest { installer: name, twin, signature, bytes } = serde_json::from_str(&line)?;
    let is_meant = |installer: &Installer| {
        installer.name == name
            && installer.socket.is_some()
            && installer.twins.as_ref().is_none_or(|twins| twins.matches(&twin))
    };
    let installer = Installer::load_all(Some(installers))?.into_iter().find(is_meant);
    let installer =
        installer.ok_or_else(|| anyhow::anyhow!("the root unit has no installer {name} for twin {twin}"))?;
    std::io::copy(&mut input.take(bytes.min(INSTALLED_BYTES_MAX)), &mut std::fs::File::create(copy)?)?;
    let version = installer.verify(copy, &signature).map_err(anyhow::Error::msg)?;
    Ok((installer, twin, version))
}
