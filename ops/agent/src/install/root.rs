//! Both ends of the socket to the systemd unit that runs installers as root.
//!
//! The agent sends a line of JSON and the file, and gets a line of JSON with the outcome.
//!
//! **Invariant:** the unit trusts nothing from the agent. It verifies its own copy of the file against settings that it
//! reads itself.
//!
//! **Invariant:** no command starts before the unit has read the request's last byte. Linux resets a connection that is
//! closed with unread bytes, so a failed write or a reset proves that nothing has run.

use std::fs::File;
use std::io::{BufRead as _, ErrorKind, Read as _, Write as _};
use std::path::Path;

use anyhow::{Context as _, ensure};
use serde::{Deserialize, Serialize};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::UnixStream;
use tokio::signal::unix::{SignalKind, signal};
use tokio::task::block_in_place;
use tokio::time::timeout;
use twin_gateway::TwinId;

use super::attempts::InstallError;
use super::command;
use super::files::{ScratchFile, check_room};
use super::settings::Installer;
use crate::limits::{INSTALL_FILE_BYTES_MAX, INSTALLED_BYTES_MAX, ROOT_COPY_TIME};

#[derive(Serialize, Deserialize)]
pub(super) struct RootRequest {
    pub(super) installer: String,
    pub(super) twin: TwinId,
    pub(super) signature: String,
    pub(super) bytes: u64,
    #[serde(default)]
    pub(super) file_name: String,
    /// The free disk space to keep for the outbox when the root unit copies the file.
    #[serde(default)]
    pub(super) reserve_bytes: u64,
}

/// The root unit's response.
#[derive(Serialize, Deserialize)]
enum RootResponse {
    Ok(()),
    Err(String),
    NotStarted(String),
}

/// Asks the root unit to install a file. Calls `begin` before sending the last byte, and does not send that byte if
/// `begin` fails.
pub(super) async fn ask(
    socket: &Path,
    installer: &Installer,
    request: &RootRequest,
    file: &Path,
    begin: impl FnOnce() -> Result<(), String>,
) -> Result<(), InstallError> {
    let mut may_have_begun = false;
    let exchange = async {
        let mut stream = UnixStream::connect(socket).await?;
        let line = format!("{}\n", serde_json::to_string(request)?);
        let mut source =
            std::io::Read::chain(line.as_bytes(), File::open(file)?).take(line.len() as u64 + request.bytes - 1);
        let mut buffer = vec![0; 64 << 10];
        // A unit that refuses the request stops reading, and its response says why.
        let mut is_open = true;
        while is_open && let read @ 1.. = block_in_place(|| source.read(&mut buffer))? {
            is_open = stream.write_all(&buffer[..read]).await.is_ok();
        }
        if is_open {
            source.into_inner().read_exact(&mut buffer[..1])?;
            begin().map_err(anyhow::Error::msg)?;
            may_have_begun = stream.write_all(&buffer[..1]).await.is_ok();
        }
        let mut response = Vec::new();
        let read = stream.take(INSTALL_FILE_BYTES_MAX).read_to_end(&mut response).await;
        may_have_begun &= !read.is_err_and(|error| error.kind() == ErrorKind::ConnectionReset);
        serde_json::from_slice::<RootResponse>(&response).context("it has closed the connection")
    };

    let response = timeout(installer.timeout() + ROOT_COPY_TIME, exchange).await.map_err(anyhow::Error::from).flatten();
    let why = match response {
        Ok(RootResponse::Ok(())) => return Ok(()),
        Ok(RootResponse::NotStarted(why)) => return Err(InstallError::NotStarted(why)),
        Ok(RootResponse::Err(why)) => why,
        Err(error) => format!("the root unit at {} did not answer: {error}", socket.display()),
    };
    Err(if may_have_begun { InstallError::Failed(why) } else { InstallError::NotStarted(why) })
}

/// `twin-agent install`: serves one request on standard input.
pub(crate) async fn serve(installers: &Path, directory: &Path) -> anyhow::Result<bool> {
    let response = match install(installers, directory).await {
        Ok(Ok(())) => RootResponse::Ok(()),
        Ok(Err(InstallError::Failed(why))) => RootResponse::Err(why),
        Ok(Err(InstallError::NotStarted(why))) => RootResponse::NotStarted(why),
        Err(error) => RootResponse::NotStarted(format!("the root unit cannot take the file: {error:#}")),
    };
    let line = serde_json::to_string(&response)?;
    writeln!(std::io::stdout(), "{line}").with_context(|| format!("cannot send the outcome {line} to the agent"))?;
    Ok(true)
}

/// Copies and verifies the file, and runs its command. The outer error means that the file was not received.
async fn install(installers: &Path, directory: &Path) -> anyhow::Result<Result<(), InstallError>> {
    let lock = File::open(directory)?;
    lock.try_lock().context("another installation is running")?;
    let Received { request, installer, copy } = receive(installers, directory)?;
    // Ignore SIGTERM from here on, so that a stop waits for the command. The installer's timeout bounds that wait.
    let _ignored = signal(SignalKind::terminate())?;
    Ok(match installer.verify(copy.path(), &request.signature) {
        Ok(version) => command::install(&installer, &request.twin, &version, &copy, directory).await,
        Err(why) => Err(InstallError::Failed(why)),
    })
}

/// A request, with the installer that it names and the unit's own copy of its file.
struct Received {
    request: RootRequest,
    installer: Installer,
    copy: ScratchFile,
}

fn receive(installers: &Path, directory: &Path) -> anyhow::Result<Received> {
    let mut input = std::io::stdin().lock();
    let mut line = String::new();
    input.by_ref().take(INSTALL_FILE_BYTES_MAX).read_line(&mut line)?;
    let request: RootRequest = serde_json::from_str(&line)?;
    let RootRequest { installer: name, twin, bytes, .. } = &request;
    // The unit does not know the box's site, so it lets twin patterns match any site.
    let is_meant = |installer: &Installer| {
        installer.name == *name
            && installer.socket.is_some()
            && installer.twins.clone().is_none_or(|twins| twins.in_site("*").matches(twin))
    };
    let installer = Installer::load_all(Some(installers))?.into_iter().find(is_meant);
    let installer = installer.with_context(|| format!("it has no installer {name} for twin {twin}"))?;
    let copy = ScratchFile::new(directory, &request.file_name)?;
    check_room(directory, *bytes, request.reserve_bytes)?;
    let copied = std::io::copy(&mut input.take(INSTALLED_BYTES_MAX.min(*bytes)), &mut File::create(copy.path())?)?;
    ensure!(copied == *bytes && line.ends_with('\n'), "the request is incomplete");
    Ok(Received { request, installer, copy })
}
