//! Maps the certificate of an AWS device-shadow client to the things (AWS's term for devices) that it may access.
//!
//! Such a client is not a device: one certificate may cover several things of a site, or all of the site's present and
//! future things. As with device certificates, the SHA-256 of the public key is stored. Access to an individual thing
//! applies only to the incarnation that its twin had at registration.

use bytes::Bytes;
use twin_consensus::LeaderHandle;
use twin_core::ids::{SiteId, TwinId};
use twin_core::numbers::Incarnation;
use twin_core::record;
use twin_core::recovery::CounterRaise;
use twin_core::refusal::Refusal;
use twin_core::rows::HomeRow;
use twin_storage::RowChange;
use twin_storage::families::{Family, cluster as cluster_family};

use super::directory::unreadable;
use super::views::AwsClients;
use crate::limits::{CERTIFICATE_THINGS_MAX, CERTIFICATES_PER_ENTRY};
use crate::refusals::newest;
use crate::rows::{decode, encode};

record! {
    /// A client's certificate.
    #[derive(Clone, Debug, PartialEq)]
    pub struct AwsCertificateRow {
        /// The site of the certificate's things.
        pub site: SiteId,
        /// The certificate may access all things of the site.
        pub all_things: bool,
        /// The things that the certificate may access individually.
        pub things: Vec<ThingRow>,
    }
}

record! {
    /// A thing that a certificate may access.
    #[derive(Clone, Debug, PartialEq)]
    pub struct ThingRow {
        /// The thing's twin.
        pub thing: TwinId,
        /// The twin's incarnation when the thing was registered.
        pub incarnation: Incarnation,
    }
}

impl AwsCertificateRow {
    /// Returns the row for a later lineage, with all incarnations raised.
    pub(crate) fn raised(mut self, raise: CounterRaise) -> Self {
        for thing in &mut self.things {
            thing.incarnation = Incarnation::new(raise.number(thing.incarnation.get()));
        }
        self
    }
}

/// The things that a certificate may access.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ThingAccess<'a> {
    /// This thing, in addition to those that the certificate may already access.
    Thing(&'a TwinId),
    /// All things of the site.
    AllThings,
}

impl AwsClients<'_> {
    fn aws_certificate(self, sha256: &[u8; 32]) -> Result<Option<AwsCertificateRow>, Refusal> {
        self.directory.get(Family::Cluster, &cluster_family::aws_certificate(sha256), "certificate")
    }

    fn is_alive(self, thing: &ThingRow) -> Result<bool, Refusal> {
        Ok(self.directory.home(&thing.thing)?.is_some_and(|home| home.incarnation == thing.incarnation))
    }

    /// The site for which a certificate is registered, if any. The registry also records the certificates of sites in
    /// further cells, but only those cells record the certificates' things.
    pub(crate) fn site_of_certificate(self, sha256: &[u8; 32]) -> Result<Option<SiteId>, Refusal> {
        Ok(self.aws_certificate(sha256)?.map(|row| row.site))
    }

    /// Records in the registry that a certificate belongs to a site of a further cell. Fails if it belongs to another
    /// site.
    pub(crate) async fn place_certificate(self, site: &SiteId, sha256: &[u8; 32]) -> Result<(), Refusal> {
        let writing = self.directory.writing().await?;
        let placed = || {
            let known = self.aws_certificate(sha256)?;
            known.as_ref().map_or(Ok(()), |row| check_site(row, site))?;
            Ok::<_, Refusal>(known.is_some())
        };
        if newest(&writing, placed()).await? {
            return writing.confirm().await;
        }
        let row = AwsCertificateRow { site: site.clone(), all_things: false, things: Vec::new() };
        let key = cluster_family::aws_certificate(sha256);
        writing.commit(vec![RowChange::put(Family::Cluster, key, encode(&row))]).await
    }

    /// A client's site; `None` if its certificate is not registered, or all of its named things are deleted or
    /// disabled.
    pub(crate) fn site_of_aws_client(self, sha256: &[u8; 32]) -> Result<Option<SiteId>, Refusal> {
        let Some(row) = self.aws_certificate(sha256)? else { return Ok(None) };
        let mut has_things = row.all_things;
        for thing in row.things.iter().take_while(|_| !row.all_things) {
            has_things = self.is_alive(thing)? && !self.directory.device_credentials(&thing.thing)?.is_disabled;
            if has_things {
                break;
            }
        }
        Ok(has_things.then_some(row.site))
    }

    /// Whether a client may access this thing. A certificate for all things of its site may also access a thing that
    /// does not exist, or is disabled.
    pub(crate) fn may_access_thing(self, sha256: &[u8; 32], thing: &TwinId) -> Result<bool, Refusal> {
        let Some(row) = self.aws_certificate(sha256)? else { return Ok(false) };
        let home = self.directory.home(thing)?;
        if row.all_things {
            return Ok(home.is_none_or(|home| home.site == row.site));
        }
        let is_its =
            |home: HomeRow| row.things.iter().any(|own| own.thing == *thing && own.incarnation == home.incarnation);
        Ok(home.is_some_and(is_its) && !self.directory.device_credentials(thing)?.is_disabled)
    }

    /// Returns the certificate's thing if exactly one of the things that it lists exists. Returns `None` if none or
    /// several exist, or if the certificate covers its whole site.
    ///
    /// If `named` is one of the certificate's existing things, it is returned even if there are several.
    pub(crate) fn only_thing(self, sha256: &[u8; 32], named: Option<&TwinId>) -> Result<Option<TwinId>, Refusal> {
        let Some(row) = self.aws_certificate(sha256)?.filter(|row| !row.all_things) else { return Ok(None) };
        if let Some(thing) = row.things.iter().find(|own| Some(&own.thing) == named)
            && self.is_alive(thing)?
        {
            return Ok(Some(thing.thing.clone()));
        }
        let mut only = None;
        for thing in row.things {
            if self.is_alive(&thing)? && only.replace(thing.thing).is_some() {
                return Ok(None);
            }
        }
        Ok(only)
    }

    /// Runs the certificate checks of [`Self::grant_thing_access`] in advance, before the thing is registered.
    pub(crate) fn check_thing_access(self, site: &SiteId, sha256: &[u8; 32], thing: &TwinId) -> Result<(), Refusal> {
        let Some(row) = self.aws_certificate(sha256)? else { return Ok(()) };
        check_site(&row, site)?;
        if row.all_things { Ok(()) } else { self.others(row.things, thing).map(drop) }
    }

    /// Returns the entries of `things` that still exist, other than `thing`. Fails if adding `thing` would exceed
    /// `CERTIFICATE_THINGS_MAX`.
    fn others(self, things: Vec<ThingRow>, thing: &TwinId) -> Result<Vec<ThingRow>, Refusal> {
        let mut alive = Vec::with_capacity(things.len() + 1);
        for other in things.into_iter().filter(|other| other.thing != *thing) {
            if self.is_alive(&other)? {
                alive.push(other);
            }
        }
        if alive.len() < CERTIFICATE_THINGS_MAX {
            return Ok(alive);
        }
        let message = format!(
            "the certificate is already authorized for the limit of {CERTIFICATE_THINGS_MAX} individually named things: allow it \
             for all things of its site, or use another certificate"
        );
        Err(Refusal::Invalid { message })
    }

    /// Grants a certificate access to a thing, or to all things of a site. Idempotent.
    pub(crate) async fn grant_thing_access(
        self,
        site: &SiteId,
        sha256: &[u8; 32],
        touch: ThingAccess<'_>,
    ) -> Result<(), Refusal> {
        let writing = self.directory.writing().await?;
        match newest(&writing, self.row_after_grant(site, sha256, touch)).await? {
            Some(row) => {
                let key = cluster_family::aws_certificate(sha256);
                writing.commit(vec![RowChange::put(Family::Cluster, key, encode(&row))]).await
            }
            None => writing.confirm().await,
        }
    }

    /// Computes a certificate's row after the grant; `None` if the row is unchanged.
    fn row_after_grant(
        self,
        site: &SiteId,
        sha256: &[u8; 32],
        touch: ThingAccess<'_>,
    ) -> Result<Option<AwsCertificateRow>, Refusal> {
        self.directory.open_site(site)?;
        let known = self.aws_certificate(sha256)?;
        let new = AwsCertificateRow { site: site.clone(), all_things: false, things: Vec::new() };
        let mut row = known.clone().unwrap_or(new);
        check_site(&row, site)?;
        match touch {
            ThingAccess::AllThings => row.all_things = true,
            // The certificate already covers this thing.
            ThingAccess::Thing(_) if row.all_things => {}
            ThingAccess::Thing(thing) => {
                let home = self.directory.home(thing)?.ok_or_else(|| Refusal::NotFound { twin: thing.to_string() })?;
                row.things = self.others(row.things, thing)?;
                row.things.push(ThingRow { thing: thing.clone(), incarnation: home.incarnation });
                row.things.sort_unstable_by(|a, b| a.thing.cmp(&b.thing));
            }
        }
        Ok((known.as_ref() != Some(&row)).then_some(row))
    }

    /// Revokes a certificate, and deletes its sessions. Returns `false` if it was not registered for this site.
    pub(crate) async fn revoke_aws_certificate(self, site: &SiteId, sha256: &[u8; 32]) -> Result<bool, Refusal> {
        let writing = self.directory.writing().await?;
        if self.aws_certificate(sha256)?.is_none_or(|row| row.site != *site) {
            writing.confirm().await?;
            return Ok(false);
        }
        writing.commit(vec![RowChange::delete(Family::Cluster, cluster_family::aws_certificate(sha256))]).await?;
        self.forget_aws_sessions(&writing, sha256).await?;
        Ok(true)
    }

    /// Revokes all certificates of a site that is being deleted. Idempotent.
    pub(crate) async fn revoke_aws_certificates(self, lead: &LeaderHandle, site: &SiteId) -> Result<(), Refusal> {
        let writing = self.directory.writing_under(lead).await?;
        let mut after: Option<Bytes> = None;
        loop {
            let prefix = cluster_family::aws_certificates();
            let scan = self.directory.reader().scan(Family::Cluster, &prefix, after.as_deref(), CERTIFICATES_PER_ENTRY);
            let scan = scan.map_err(unreadable)?;

            let mut gone = Vec::new();
            for (key, value) in &scan.rows {
                let row: AwsCertificateRow = decode("certificate", value).map_err(unreadable)?;
                if row.site == *site {
                    if let Some(sha256) = key.last_chunk() {
                        self.forget_aws_sessions(&writing, sha256).await?;
                    }
                    gone.push(RowChange::delete(Family::Cluster, key.clone()));
                }
            }
            if !gone.is_empty() {
                writing.commit(gone).await?;
            }

            match scan.rows.last() {
                Some((key, _)) if scan.more => after = Some(key.clone()),
                _ => return Ok(()),
            }
        }
    }
}

fn check_site(row: &AwsCertificateRow, site: &SiteId) -> Result<(), Refusal> {
    if row.site == *site {
        return Ok(());
    }
    let message = format!(
        "the certificate is registered for site {}, and a certificate can belong to only one site: revoke it there \
         first, or use another certificate",
        row.site
    );
    Err(Refusal::Invalid { message })
}
