//! The box's installers, and their checks of a signed file.

use std::collections::BTreeMap;
use std::io::Read as _;
use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::{Context as _, anyhow, ensure};
use minisign_verify::{PublicKey, Signature};
use serde::Deserialize;
use twin_core::ids::DefinitionName;
use twin_query::order_versions;

use crate::limits::{INSTALL_FILE_BYTES_MAX, INSTALL_TIMEOUT, TRIAL_TIMEOUT};
use crate::maps::duration;
use crate::subscriptions::TwinPatterns;

/// Properties of a box's twin that the agent uses itself, and that an installer therefore cannot use.
const RESERVED: [&str; 7] = ["modbus", "mqtt", "agent", "starts", "selfTest", "unreadable", "handhelds"];

/// One installer: a TOML table in the installers file.
#[derive(Clone, Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct Installer {
    #[serde(skip)]
    pub(super) name: String,
    /// The devices that this installer handles; `None` means the box's own twin.
    pub(super) twins: Option<TwinPatterns>,
    /// The desired property that names the content.
    pub(super) property: String,
    /// The minisign public key.
    pub(super) key: String,
    model: String,
    /// The minimum version that may be installed.
    floor: String,
    /// The program and its leading arguments. The file is appended as the last argument.
    #[serde(default)]
    pub(super) command: Vec<String>,
    /// The socket of the unit that runs the command as root.
    pub(super) socket: Option<PathBuf>,
    /// Whether the installed file is a new version of the agent itself.
    #[serde(default, rename = "agent")]
    pub(super) is_agent: bool,
    timeout: Option<String>,
}

impl Installer {
    /// Reads and validates the installers file. Returns no installers if `path` is unset or empty.
    pub(crate) fn load_all(path: Option<&Path>) -> anyhow::Result<Vec<Self>> {
        let Some(path) = path.filter(|path| !path.as_os_str().is_empty()) else { return Ok(Vec::new()) };
        let load = || Self::parse_all(&twin_small_file::read_small_text(path, INSTALL_FILE_BYTES_MAX)?);
        load().with_context(|| format!("cannot use the installers in {}", path.display()))
    }

    fn parse_all(text: &str) -> anyhow::Result<Vec<Self>> {
        let mut all: Vec<Self> = Vec::new();
        for (name, installer) in toml::from_str::<BTreeMap<String, Self>>(text)? {
            let installer = Self { name, ..installer };
            installer.check(&all).with_context(|| format!("installer {}", installer.name))?;
            all.push(installer);
        }
        Ok(all)
    }

    fn check(&self, earlier: &[Self]) -> anyhow::Result<()> {
        DefinitionName::new(&self.name)?;
        PublicKey::from_base64(&self.key)
            .map_err(|_| anyhow!("key must be a minisign public key, the last line of minisign.pub"))?;
        ensure!(order_versions(&self.floor, "0").is_some(), "floor must be a version, such as \"1.4.0\"");
        ensure!(!self.model.is_empty() && !self.model.contains(char::is_whitespace), "model must be one word");
        twin_core::rules::check_path(
            &twin_gateway::Path::from_keys([self.property.as_str()]),
            twin_core::section::SectionKind::Reported,
        )
        .map_err(twin_gateway::Refusal::from)?;
        self.timeout.as_deref().map(duration).transpose().map_err(|error| anyhow!("timeout: {error}"))?;
        self.twins.iter().try_for_each(|twins| twins.check_ids("twins")).map_err(|error| anyhow!(error))?;

        if self.is_agent {
            ensure!(
                self.command.is_empty() && self.twins.is_none() && self.socket.is_none(),
                "with agent = true, there is no command, twins or socket"
            );
            ensure!(earlier.iter().all(|other| !other.is_agent), "only one installer can have agent = true");
        } else {
            ensure!(
                self.command.first().is_some_and(|program| program.starts_with('/')),
                "command must be an array that begins with a program's absolute path"
            );
        }

        if let Some(property) = self.box_property() {
            let is_taken =
                RESERVED.contains(&property) || earlier.iter().any(|other| other.box_property() == Some(property));
            ensure!(!is_taken, "the box's twin already uses the property {property}");
        }
        Ok(())
    }

    /// Returns the installer's property, if the installer is for the box's own twin.
    pub(crate) fn box_property(&self) -> Option<&str> {
        self.twins.is_none().then_some(&self.property)
    }

    pub(super) fn timeout(&self) -> Duration {
        self.timeout.as_deref().and_then(|text| duration(text).ok()).unwrap_or(if self.is_agent {
            TRIAL_TIMEOUT
        } else {
            INSTALL_TIMEOUT
        })
    }

    /// Checks the trusted comment of a valid minisign signature, and returns the version that the comment names.
    pub(super) fn check_comment<'a>(&self, comment: &'a str) -> Result<&'a str, String> {
        let field = |prefix: &str| {
            let mut values = comment.split_whitespace().filter_map(|word| word.strip_prefix(prefix));
            values.next().filter(|_| values.next().is_none())
        };
        let Self { model, floor, .. } = self;
        let (Some(signed), Some(version)) = (field("model="), field("version=")) else {
            return Err(format!(
                "the signature's trusted comment must have model={model} and version=VERSION, once each"
            ));
        };
        match order_versions(version, floor) {
            _ if signed != model => Err(format!("the file is signed for model {signed}, not {model}")),
            None => Err(format!("the signed version {version} is not a version")),
            Some(order) if order.is_lt() => Err(format!("version {version} is older than this box's floor {floor}")),
            Some(_) => Ok(version),
        }
    }

    /// Verifies a file that is not in the cache, and returns its version. Does blocking I/O.
    pub(super) fn verify(&self, file: &Path, signature: &str) -> Result<String, String> {
        let check = || -> anyhow::Result<String> {
            let key = PublicKey::from_base64(&self.key)?;
            let signature = Signature::decode(signature)?;
            let mut verifier = key.verify_stream(&signature)?;
            let mut file = std::fs::File::open(file)?;
            let mut buffer = vec![0; 64 << 10];
            while let read @ 1.. = file.read(&mut buffer)? {
                verifier.update(&buffer[..read]);
            }
            verifier.finalize()?;
            Ok(signature.trusted_comment().to_owned())
        };
        let comment = check().map_err(|error| format!("cannot verify the file's signature: {error}"))?;
        self.check_comment(&comment).map(str::to_owned)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn parse(more: &str) -> anyhow::Result<Vec<Installer>> {
        let key = "RWQitcXBj014pK5+MyZuT1bKF61wHNA/VT0Qe+VcZnXZi8DwI9xS9S3V";
        Installer::parse_all(&format!("[a]\nkey = '{key}'\nmodel = 'fc-2'\nfloor = '1.9'\n{more}"))
    }

    #[test]
    fn a_comment_must_name_the_model_and_a_version_from_the_floor_on() {
        let installer = parse("property = 'firmware'\ncommand = ['/bin/true']").unwrap().remove(0);
        assert_eq!(installer.check_comment("timestamp:1\tmodel=fc-2 version=1.10"), Ok("1.10"));
        assert_eq!(installer.check_comment("version=1.9.0 model=fc-2"), Ok("1.9.0"));
        for comment in [
            "model=fc-20 version=2",
            "model=fc-2",
            "model=fc-2 version=1.9-rc1",
            "model=fc-2 version=new",
            "model=fc-2 version=2 version=1",
        ] {
            assert!(installer.check_comment(comment).is_err(), "{comment}");
        }
    }

    #[test]
    fn mistakes_in_the_settings_are_refused() {
        for more in [
            "property = 'firmware'",
            "property = 'firmware'\ncommand = ['flash']",
            "property = 'modbus'\ncommand = ['/bin/true']",
            "property = 'a.b'\ncommand = ['/bin/true']",
            "property = 'update'\nagent = true\ncommand = ['/bin/true']",
            "property = 'update'\nagent = true\ntimeout = 'soon'",
        ] {
            assert!(parse(more).is_err(), "{more}");
        }
    }
}
