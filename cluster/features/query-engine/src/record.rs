//! Exposes a twin's fields under the names that queries use.

use std::cell::{Cell, OnceCell, RefCell};

use twin_cluster::feature::{Devices, FeatureContext};
use twin_cluster::rows::unreadable;
use twin_cluster::{FIRST_CELL, FIRST_CELL_NAME};
use twin_core::availability::{StoredAvailability, UnknownValue};
use twin_core::credentials::{AuthenticationMethod, DeviceCredentials};
use twin_core::ids::{GatewayId, GatewayName, SiteId, TwinId};
use twin_core::numbers::Version;
use twin_core::numbers::WallTime;
use twin_core::path::Path;
use twin_core::recovery::short_version;
use twin_core::refusal::Refusal;
use twin_core::section::SectionKind;
use twin_core::site::{SiteGroup, SiteProfile};
use twin_core::value::Value;
use twin_core::view::{Scalar, SectionWalk, StoredTwin, ViewError};
use twin_query::{AvailabilityField, FieldSource, SectionPart, TwinField};
use twin_transports::auth::hex;

use crate::search_text::search_text;

/// 0001-01-01T00:00:00Z, Azure's time for a device that was never heard from.
const YEAR_ONE: WallTime = WallTime::new(-62_135_596_800_000);

/// A device's credentials, in Azure's terminology.
struct DeviceRegistration {
    status: &'static str,
    authentication_type: &'static str,
    /// Thumbprints of the certificates that authenticate the device.
    thumbprints: [Option<String>; 2],
}

/// Facts about twins that are not stored in their rows.
#[derive(Clone, Copy)]
pub(crate) struct TwinRecordContext<'a> {
    pub(crate) cell: &'a FeatureContext,
    /// The only sites whose twins are visible to the caller.
    pub(crate) group: Option<&'a SiteGroup>,
    /// Whether this node holds the gateways' sessions.
    pub(crate) is_active: bool,
    /// Whether fields are formatted as on the Azure-compatible port: [short versions](short_version), and placeholders
    /// for missing values.
    pub(crate) is_azure_form: bool,
}

impl TwinRecordContext<'_> {
    fn registration(&self, twin: &TwinId, site: &SiteId) -> Result<DeviceRegistration, Refusal> {
        let DeviceCredentials { proof, is_disabled } = Devices(self.cell).device_credentials(twin)?;
        let has_keys = Devices(self.cell).has_derived_keys(site)?;
        let thumbprint = |at: usize| match &proof {
            AuthenticationMethod::Thumbprints(thumbprints) => {
                thumbprints.get(at).map(|thumbprint| hex(thumbprint).to_uppercase())
            }
            _ => None,
        };
        Ok(DeviceRegistration {
            status: if is_disabled { "disabled" } else { "enabled" },
            authentication_type: proof.kind(has_keys),
            thumbprints: [thumbprint(0), thumbprint(1)],
        })
    }

    fn note<'t>(&self, text: &'t str) -> Option<Scalar<'t>> {
        (self.is_azure_form || !text.is_empty()).then_some(Scalar::Text(text))
    }

    fn version(&self, version: u64) -> Scalar<'static> {
        let shown = if self.is_azure_form { u64::from(short_version(version)) } else { version };
        Scalar::Integer(i64::try_from(shown).unwrap_or(i64::MAX))
    }
}

/// A scanned twin, whose fields a query reads.
pub(crate) struct TwinRecord<'a> {
    id: &'a str,
    stored: StoredTwin<'a>,
    beside: TwinRecordContext<'a>,
    cell: OnceCell<String>,
    site_profile: OnceCell<SiteProfile>,
    etag: OnceCell<String>,
    search_text: OnceCell<String>,
    registration: OnceCell<DeviceRegistration>,
    availability: OnceCell<Option<StoredAvailability>>,
    /// A cached `SectionWalk` for each section from which a value has been read, indexed by section kind.
    walks: RefCell<[Option<SectionWalk<'a>>; 3]>,
    is_damaged: Cell<bool>,
}

impl<'a> TwinRecord<'a> {
    pub(crate) fn new(id: &'a str, stored: StoredTwin<'a>, beside: TwinRecordContext<'a>) -> Self {
        Self {
            id,
            stored,
            beside,
            cell: OnceCell::new(),
            site_profile: OnceCell::new(),
            etag: OnceCell::new(),
            search_text: OnceCell::new(),
            registration: OnceCell::new(),
            availability: OnceCell::new(),
            walks: RefCell::default(),
            is_damaged: Cell::new(false),
        }
    }

    /// Converts a read error into a refusal that names the twin.
    pub(crate) fn readable<T>(&self, read: Result<T, ViewError>) -> Result<T, Refusal> {
        read.map_err(|error| self.damaged(error))
    }

    /// Returns true if a read has failed because the twin's own rows are damaged.
    pub(crate) fn is_damaged(&self) -> bool {
        self.is_damaged.get()
    }

    fn damaged(&self, error: impl std::fmt::Display) -> Refusal {
        self.is_damaged.set(true);
        unreadable(self.id, error)
    }

    pub(crate) fn twin(&self) -> Result<TwinId, Refusal> {
        TwinId::new(self.id).map_err(|error| self.damaged(error))
    }

    fn section_scalar(&self, kind: SectionKind, at: &Path) -> Result<Option<Scalar<'a>>, ViewError> {
        match &mut self.walks.borrow_mut()[kind as usize] {
            Some(walk) => walk.scalar(at),
            unopened => unopened.insert(self.stored.walk(kind)?).scalar(at),
        }
    }

    fn site(&self) -> Result<SiteId, Refusal> {
        SiteId::new(self.readable(self.stored.site())?).map_err(|error| self.damaged(error))
    }

    fn cell(&self) -> Result<&str, Refusal> {
        let cell = self.beside.cell;
        if cell.id() == FIRST_CELL {
            return Ok(FIRST_CELL_NAME);
        }
        if let Some(cell) = self.cell.get() {
            return Ok(cell);
        }
        let name = cell.name_of_cell(cell.id())?;
        Ok(self.cell.get_or_init(|| name))
    }

    fn registration(&self) -> Result<&DeviceRegistration, Refusal> {
        if let Some(registration) = self.registration.get() {
            return Ok(registration);
        }
        let registration = self.beside.registration(&self.twin()?, &self.site()?)?;
        Ok(self.registration.get_or_init(|| registration))
    }

    fn availability(&self) -> Result<Option<&StoredAvailability>, Refusal> {
        if let Some(availability) = self.availability.get() {
            return Ok(availability.as_ref());
        }
        let availability = self.readable(self.stored.availability())?;
        Ok(self.availability.get_or_init(|| availability).as_ref())
    }

    fn connection_state(&self) -> Result<&'static str, Refusal> {
        let Some((site, name)) = self.readable(self.stored.gateway())? else { return Ok("Disconnected") };
        if self.availability()?.is_some_and(|stored| stored.declared.is_offline()) {
            return Ok("Disconnected");
        } else if !self.beside.is_active {
            return Ok("Unknown");
        }
        let wrong = |error| self.damaged(error);
        let gateway =
            GatewayId { site: SiteId::new(site).map_err(wrong)?, name: GatewayName::new(name).map_err(wrong)? };
        Ok(if self.beside.cell.is_connected_through(&gateway, &self.twin()?) { "Connected" } else { "Disconnected" })
    }

    /// Returns true if the twin is outside `site` or outside the caller's site group.
    pub(crate) fn is_outside(&self, site: Option<&SiteId>) -> Result<bool, Refusal> {
        if site.is_none() && self.beside.group.is_none() {
            return Ok(false);
        }
        let own = self.readable(self.stored.site())?;
        Ok(site.is_some_and(|site| site.as_str() != own) || self.beside.group.is_some_and(|group| !group.contains(own)))
    }

    fn site_profile(&self) -> Result<&SiteProfile, Refusal> {
        if let Some(profile) = self.site_profile.get() {
            return Ok(profile);
        }
        let site = SiteId::new(self.readable(self.stored.site())?).map_err(|error| self.damaged(error))?;
        let profile = self.beside.cell.site_profiles().of(&site)?;
        Ok(self.site_profile.get_or_init(|| profile))
    }

    fn versions(&self) -> Result<[u64; 3], Refusal> {
        let version = |kind| self.readable(self.stored.version(kind)).map(Version::get);
        Ok([version(SectionKind::Tags)?, version(SectionKind::Desired)?, version(SectionKind::Reported)?])
    }

    fn search_text(&self) -> Result<&str, Refusal> {
        if let Some(text) = self.search_text.get() {
            return Ok(text);
        }
        let tags = self.readable(self.stored.value(SectionKind::Tags, &Path::root()))?;
        Ok(self.search_text.get_or_init(|| search_text(self.id, tags.as_ref())))
    }

    fn etag(&self) -> Result<&str, Refusal> {
        if let Some(etag) = self.etag.get() {
            return Ok(etag);
        }
        let incarnation = self.readable(self.stored.incarnation())?;
        let [tags, desired, _] = self.versions()?;
        Ok(self.etag.get_or_init(|| format!("{incarnation}-{tags}-{desired}")))
    }
}

impl FieldSource for TwinRecord<'_> {
    type Error = Refusal;

    fn scalar(&self, field: &TwinField) -> Result<Option<Scalar<'_>>, Refusal> {
        let stored = &self.stored;
        Ok(match field {
            TwinField::DeviceId => Some(Scalar::Text(self.id)),
            TwinField::Site => Some(Scalar::Text(self.readable(stored.site())?)),
            TwinField::SiteTag(tag) => self.site_profile()?.tags.get(tag).map(Scalar::from),
            TwinField::Gateway => self.readable(stored.gateway())?.map(|(_, name)| Scalar::Text(name)),
            TwinField::Cell => Some(Scalar::Text(self.cell()?)),
            TwinField::ConnectionState => Some(Scalar::Text(self.connection_state()?)),
            TwinField::Availability(part) => self.availability()?.and_then(|stored| availability_part(stored, *part)),
            TwinField::LastActivityTime => {
                self.readable(stored.heard_at())?.or(self.beside.is_azure_form.then_some(YEAR_ONE)).map(Scalar::Time)
            }
            TwinField::ModelId => self.beside.note(self.readable(stored.notes())?.0),
            TwinField::Held => Some(Scalar::Bool(self.readable(stored.is_held())?)),
            TwinField::StatusReason => self.beside.note(self.readable(stored.notes())?.1),
            TwinField::Version => {
                let versions = self.versions()?;
                // The twin's version is the sum of its three sections' versions minus 2, so that it starts at 1, as
                // they do.
                Some(
                    self.beside.version(
                        versions.iter().fold(0_u64, |sum, version| sum.wrapping_add(*version)).wrapping_sub(2),
                    ),
                )
            }
            TwinField::Etag => Some(Scalar::Text(self.etag()?)),
            TwinField::SearchText => Some(Scalar::Text(self.search_text()?)),
            TwinField::Status => Some(Scalar::Text(self.registration()?.status)),
            TwinField::AuthenticationType => Some(Scalar::Text(self.registration()?.authentication_type)),
            TwinField::Thumbprint(at) => self.registration()?.thumbprints[*at].as_deref().map(Scalar::Text),
            TwinField::CloudToDeviceMessageCount => Some(Scalar::Integer(0)),
            TwinField::IotEdge => Some(Scalar::Bool(false)),
            TwinField::Section(kind, SectionPart::Value(path)) => self.readable(self.section_scalar(*kind, path))?,
            TwinField::Section(kind, SectionPart::Version) => {
                Some(self.beside.version(self.readable(stored.version(*kind))?.get()))
            }
            TwinField::Section(kind, SectionPart::ChangedAt(path)) => {
                self.readable(stored.changed_at(*kind, path))?.map(Scalar::Time)
            }
            TwinField::Section(kind, SectionPart::ChangedBy(path)) => {
                self.readable(stored.changed_by(*kind, path))?.map(|version| self.beside.version(version.get()))
            }
            TwinField::Convergence(path) => {
                self.readable(stored.convergence(path))?.map(|state| Scalar::Text(state.name()))
            }
            TwinField::Job(_) | TwinField::Missing => None,
        })
    }

    fn value(&self, field: &TwinField) -> Result<Option<Value>, Refusal> {
        if let TwinField::Section(kind, SectionPart::Value(path)) = field {
            return self.readable(self.stored.value(*kind, path));
        }
        if *field == TwinField::Availability(AvailabilityField::Unknown) {
            let unknown =
                self.availability()?.map(|stored| &stored.declared.unknown).filter(|unknown| !unknown.is_empty());
            let member = |value: &UnknownValue| (value.path.to_string().into(), value.reason.as_str().into());
            return Ok(unknown.map(|unknown| Value::Object(unknown.iter().map(member).collect())));
        }
        Ok(self.scalar(field)?.and_then(Scalar::to_value))
    }
}

fn availability_part(stored: &StoredAvailability, part: AvailabilityField) -> Option<Scalar<'_>> {
    let declared = &stored.declared;
    match part {
        AvailabilityField::State => declared.state.map(|state| Scalar::Text(state.name())),
        AvailabilityField::Since => Some(Scalar::Time(stored.since)),
        AvailabilityField::Reason => (!declared.reason.is_empty()).then(|| Scalar::Text(&declared.reason)),
        AvailabilityField::Cause => (!declared.cause.is_empty()).then(|| Scalar::Text(&declared.cause)),
        AvailabilityField::Unknown => (!declared.unknown.is_empty()).then_some(Scalar::Other),
    }
}
