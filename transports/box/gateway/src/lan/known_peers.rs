//! The known gateways on the LAN and the last proxy, as learned in earlier runs and from other gateways. They are
//! stored in `neighbours.json` beside the outbox, so that a gateway that starts without its own route to the node knows
//! which neighbours to try. The file is valid only for the site that it names: a gateway that has moved to another site
//! starts with an empty list.
//!
//! Like the [known nodes](crate::session), the file is only a hint: the gateway works without it.

use std::path::{Path, PathBuf};

use serde::{Deserialize, Serialize};
use twin_core::ids::{GatewayName, SiteId};
use twin_small_file::{SmallFileError, read_small_file};
use twin_transports::auth::Credentials;
use twin_transports::frames::uplink::{Neighbour, Uplink};
use twin_transports::limits::NEIGHBOURS_MAX;
use twin_transports::private_file;

use crate::limits::NEIGHBOURS_FILE_BYTES_MAX;
use crate::nodes::is_node;

/// Name of the file in the state directory.
const NEIGHBOURS_FILE: &str = "neighbours.json";
/// The file's format version.
const VERSION: u32 = 1;

#[derive(Serialize, Deserialize)]
struct NeighboursFileContent {
    version: u32,
    /// The site for which the file is valid. A file without it is valid for any site.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    site: Option<StoredSite>,
    neighbours: Vec<StoredNeighbour>,
    /// The last proxy.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    holder: Option<String>,
    #[serde(default)]
    epoch: u64,
}

/// The site that the stored gateways belong to. The credentials' product key identifies the site's cluster.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct StoredSite {
    id: SiteId,
    product_key: String,
}

impl StoredSite {
    /// The site of a gateway with these credentials.
    pub(super) fn of(credentials: &Credentials) -> Self {
        Self { id: credentials.site.clone(), product_key: credentials.product_key.clone() }
    }
}

#[derive(Serialize, Deserialize)]
struct StoredNeighbour {
    name: String,
    address: String,
}

/// The known neighbours, most recently listed first, and the last proxy.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct StoredNeighbours {
    pub(super) neighbours: Vec<Neighbour>,
    pub(super) holder: Option<GatewayName>,
    /// The uplink epoch in which `holder` was the proxy.
    epoch: u64,
}

impl StoredNeighbours {
    /// Merges in the uplink state from the node, which is authoritative. Neighbours that the node does not list at the
    /// moment, as after a failover, are kept.
    pub(super) fn update_from_node(&mut self, uplink: &Uplink) {
        self.name(&uplink.neighbours);
        (self.holder, self.epoch) = (uplink.holder.clone(), uplink.epoch);
    }

    /// Merges in the uplink state from another gateway, which may be compromised. Returns whether anything changed.
    ///
    /// **Invariant:** no neighbour is removed, and no neighbour's address is changed.
    pub(super) fn heard(&mut self, uplink: &Uplink) -> bool {
        let before = self.clone();
        for neighbour in uplink.neighbours.iter().filter(|neighbour| is_node(&neighbour.address)) {
            let is_known = self.neighbours.iter().any(|kept| kept.name == neighbour.name);
            if !is_known && self.neighbours.len() < NEIGHBOURS_MAX {
                self.neighbours.push(neighbour.clone());
            }
        }
        if uplink.epoch > self.epoch {
            (self.holder, self.epoch) = (uplink.holder.clone(), uplink.epoch);
        }
        *self != before
    }

    fn name(&mut self, neighbours: &[Neighbour]) {
        if neighbours.iter().all(|neighbour| self.neighbours.contains(neighbour)) {
            return;
        }
        let mut named = neighbours.to_vec();
        let is_other = |kept: &Neighbour| neighbours.iter().all(|neighbour| neighbour.name != kept.name);
        named.extend(self.neighbours.drain(..).filter(is_other));
        named.truncate(NEIGHBOURS_MAX);
        self.neighbours = named;
    }

    /// The neighbour that last held the uplink, with its address.
    pub(super) fn held_by(&self) -> Option<&Neighbour> {
        let holder = self.holder.as_ref()?;
        self.neighbours.iter().find(|neighbour| neighbour.name == *holder)
    }

    /// Returns whether `other` has the same content, ignoring the order of neighbours.
    fn has_same_content(&self, other: &Self) -> bool {
        (&self.holder, self.epoch, self.neighbours.len()) == (&other.holder, other.epoch, other.neighbours.len())
            && self.neighbours.iter().all(|neighbour| other.neighbours.contains(neighbour))
    }
}

/// The file in which a gateway remembers its neighbours.
pub(super) struct NeighboursFile {
    /// The file's path; `None` if there is no state directory.
    path: Option<PathBuf>,
    site: StoredSite,
    /// Whether the file records its site. A file that does not is rewritten.
    names_site: bool,
    kept: StoredNeighbours,
}

impl NeighboursFile {
    /// Loads the neighbours known from earlier runs at this site.
    pub(super) fn load(state_dir: Option<&Path>, site: StoredSite) -> Self {
        let path = state_dir.map(|dir| dir.join(NEIGHBOURS_FILE));
        let file = path.as_deref().and_then(read);
        let names_site = file.as_ref().is_none_or(|file| file.site.is_some());
        let of_site = file.filter(|file| file.site.as_ref().is_none_or(|named| *named == site));
        Self { path, site, names_site, kept: of_site.map_or_default(StoredNeighbours::from) }
    }

    pub(super) fn kept(&self) -> StoredNeighbours {
        self.kept.clone()
    }

    /// Returns whether these neighbours need to be saved.
    pub(super) fn needs_save(&self, kept: &StoredNeighbours) -> bool {
        !kept.neighbours.is_empty() && (!self.names_site || !self.kept.has_same_content(kept))
    }

    /// Saves the neighbours to the file.
    pub(super) fn save(self, kept: StoredNeighbours) -> Self {
        let saved = Self { kept, names_site: true, ..self };
        let Some(path) = &saved.path else { return saved };
        let entry = |neighbour: &Neighbour| StoredNeighbour {
            name: neighbour.name.to_string(),
            address: neighbour.address.clone(),
        };
        let StoredNeighbours { neighbours, holder, epoch } = &saved.kept;
        let neighbours = neighbours.iter().map(entry).collect();
        let site = Some(saved.site.clone());
        let holder = holder.as_ref().map(ToString::to_string);
        let file = NeighboursFileContent { version: VERSION, site, neighbours, holder, epoch: *epoch };
        let written = serde_json::to_vec(&file).map_err(Into::into).and_then(|json| private_file::write(path, &json));
        if let Err(error) = written {
            tracing::info!(path = %path.display(), %error, "failed to save neighbours.json; the list of neighbours will be lost on restart");
        }
        saved
    }
}

/// Reads the file; `None` if it is missing or unusable.
fn read(path: &Path) -> Option<NeighboursFileContent> {
    let file: Result<NeighboursFileContent, String> = match read_small_file(path, NEIGHBOURS_FILE_BYTES_MAX) {
        Ok(bytes) => serde_json::from_slice(&bytes).map_err(|error| error.to_string()),
        Err(SmallFileError::Io(error)) if error.kind() == std::io::ErrorKind::NotFound => return None,
        Err(error) => Err(error.to_string()),
    };
    match file {
        Ok(file) => Some(file).filter(|file| file.version == VERSION),
        Err(error) => {
            tracing::info!(path = %path.display(), error, "ignoring unreadable neighbours.json");
            None
        }
    }
}

impl From<NeighboursFileContent> for StoredNeighbours {
    fn from(file: NeighboursFileContent) -> Self {
        let usable = file.neighbours.into_iter().filter(|entry| is_node(&entry.address));
        let named = usable
            .filter_map(|entry| Some(Neighbour { name: GatewayName::new(&entry.name).ok()?, address: entry.address }));
        let neighbours = named.take(NEIGHBOURS_MAX).collect();
        Self { neighbours, holder: file.holder.and_then(|name| GatewayName::new(&name).ok()), epoch: file.epoch }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn site(id: &str, product_key: &str) -> StoredSite {
        StoredSite { id: SiteId::new(id).unwrap(), product_key: product_key.into() }
    }

    fn neighbour(name: &str) -> Neighbour {
        Neighbour { name: GatewayName::new(name).unwrap(), address: format!("{name}:1") }
    }

    fn uplink(epoch: u64, neighbours: &[&str]) -> Uplink {
        let neighbours: Vec<Neighbour> = neighbours.iter().map(|name| neighbour(name)).collect();
        let holder = neighbours.first().map(|first| first.name.clone());
        Uplink { one: true, epoch, holder, neighbours, ..Uplink::default() }
    }

    #[test]
    fn neighbours_and_proxy_survive_a_restart_and_a_corrupt_file_is_ignored() {
        let dir = tempfile::tempdir().unwrap();
        let file = NeighboursFile::load(Some(dir.path()), site("s", "pk"));
        let mut kept = file.kept();
        assert!(!file.needs_save(&kept));
        kept.update_from_node(&uplink(7, &["g1", "g2"]));
        assert!(file.needs_save(&kept));
        assert!(!file.save(kept.clone()).needs_save(&kept));
        let loaded = NeighboursFile::load(Some(dir.path()), site("s", "pk")).kept();
        assert_eq!((&loaded, loaded.held_by()), (&kept, Some(&neighbour("g1"))));
        let path = dir.path().join(NEIGHBOURS_FILE);
        for damaged in ["", "[]", r#"{"version":1,"neighbours":[{"name":"a/b","address":"x"}]}"#] {
            std::fs::write(&path, damaged).unwrap();
            assert_eq!(NeighboursFile::load(Some(dir.path()), site("s", "pk")).kept(), StoredNeighbours::default());
        }
        // A file without any optional member.
        std::fs::write(&path, r#"{"version":1,"neighbours":[{"name":"g1","address":"g1:1"}]}"#).unwrap();
        assert_eq!(NeighboursFile::load(Some(dir.path()), site("s", "pk")).kept().neighbours, [neighbour("g1")]);
    }

    #[test]
    fn file_is_valid_only_for_its_site_and_is_rewritten_if_it_names_none() {
        let dir = tempfile::tempdir().unwrap();
        let load = |id, product_key| NeighboursFile::load(Some(dir.path()), site(id, product_key));
        let earlier = r#"{"version":1,"neighbours":[{"name":"g1","address":"g1:1"}],"holder":"g1","epoch":7}"#;
        std::fs::write(dir.path().join(NEIGHBOURS_FILE), earlier).unwrap();
        let file = load("s", "pk");
        let kept = file.kept();
        assert_eq!(kept.held_by(), Some(&neighbour("g1")));
        assert!(file.needs_save(&kept), "it does not name the site");
        assert!(!file.save(kept.clone()).needs_save(&kept));
        assert_eq!(load("s", "pk").kept(), kept);
        for moved in [load("t", "pk"), load("s", "of another cluster")] {
            assert_eq!(moved.kept(), StoredNeighbours::default());
        }
    }

    #[test]
    fn reordered_or_unlisted_neighbours_cause_no_save() {
        let mut kept = StoredNeighbours::default();
        kept.update_from_node(&uplink(7, &["g1", "g2", "g3"]));
        let file = NeighboursFile { path: None, site: site("s", "pk"), names_site: true, kept: kept.clone() };
        kept.neighbours.reverse();
        assert!(!file.needs_save(&kept));
        kept.update_from_node(&uplink(7, &["g1"]));
        assert!(!file.needs_save(&kept));
        kept.update_from_node(&uplink(8, &["g2"]));
        assert!(file.needs_save(&kept));
        let moved = Neighbour { address: "elsewhere:1".into(), ..neighbour("g3") };
        kept.update_from_node(&Uplink { neighbours: vec![moved.clone()], ..uplink(8, &["g2"]) });
        assert_eq!((kept.neighbours.len(), &kept.neighbours[0]), (3, &moved));
    }

    #[test]
    fn neighbour_can_report_a_newer_proxy_but_not_change_known_addresses() {
        let mut kept = StoredNeighbours::default();
        kept.update_from_node(&uplink(7, &["g1", "g2"]));
        assert!(!kept.heard(&uplink(6, &["g2"])) && kept.held_by() == Some(&neighbour("g1")));
        assert!(kept.heard(&uplink(8, &["g2"])) && kept.held_by() == Some(&neighbour("g2")));
        // A compromised gateway lists many invented neighbours, and a wrong address for a real one.
        let invented: Vec<Neighbour> = (0..2 * NEIGHBOURS_MAX).map(|n| neighbour(&format!("x{n}"))).collect();
        let moved = Neighbour { address: "elsewhere:1".into(), ..neighbour("g2") };
        let long = Neighbour { address: "x".repeat(30_000) + ":1", ..neighbour("long") };
        kept.heard(&Uplink { neighbours: [vec![moved, long], invented].concat(), ..uplink(8, &["g2"]) });
        assert_eq!((kept.neighbours.len(), kept.held_by()), (NEIGHBOURS_MAX, Some(&neighbour("g2"))));
        assert!(
            kept.neighbours.contains(&neighbour("g1")) && kept.neighbours.iter().all(|kept| is_node(&kept.address))
        );
        // The node's uplink state applies even with a lower epoch, since a restore can lower the epoch.
        kept.update_from_node(&uplink(3, &["g1"]));
        assert_eq!(kept.held_by(), Some(&neighbour("g1")));
    }
}
