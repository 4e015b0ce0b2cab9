//! The operator's side of enrolment, on the first cell's leader: invitations, the waiting list, and accepting serial
//! numbers.

use std::time::Duration;

use twin_consensus::WriteGuard;
use twin_consensus::boxed_future;
use twin_consensus::refusals::owner_changed;
use twin_core::ids::GatewayId;
use twin_core::numbers::WallTime;
use twin_core::refusal::Refusal;
use twin_storage::RowChange;
use twin_storage::families::{RowType, enrolment};
use twin_transports::auth::hex;
use twin_transports::frames::fleet::check_serial;

use super::feature::{Fleet, fleet_request};
use super::rows::{InvitationRow, SerialRow, sha256};
use super::rules::{AcceptPlan, plan, violation};
use super::waiting::WaitingBox;
use crate::limits::{ACCEPTED_BOXES_PAGE, INVITATIONS_OF_BOXES_MAX};
use crate::refusals::no_entropy;
use crate::rows::{decode, encode, unreadable};

/// A new invitation for boxes. The secret is shown once, and only its hash is stored.
pub struct NewInvitation {
    /// The secret that boxes present.
    pub secret: String,
    /// When the invitation expires.
    pub expires_at: WallTime,
}

/// An operator's decision to enrol the box with a given serial number as a given gateway.
#[derive(Clone, Debug)]
pub struct Acceptance {
    /// The box's serial number.
    pub serial: String,
    /// The gateway that the box becomes.
    pub gateway: GatewayId,
    /// The box's public key; `None` accepts the first key that is presented with a valid invitation.
    pub key: Option<[u8; 32]>,
    /// Whether the box may take over an existing gateway and its twin. That revokes the gateway's key.
    pub replaces: bool,
}

impl Fleet {
    /// Takes the write lock for the registry's enrolment rows. Fails unless this node leads.
    pub(super) async fn writing(&self) -> Result<WriteGuard<'_>, Refusal> {
        let lock = self.state.writing.lock().await;
        WriteGuard::new(self.context.lead()?, lock)
    }

    /// Runs a change to completion even if the caller is cancelled, so that no lock is released while a commit is in
    /// flight.
    async fn run_to_completion<T: Send + 'static>(
        &self,
        change: impl Future<Output = Result<T, Refusal>> + Send + 'static,
    ) -> Result<T, Refusal> {
        self.context.spawn(change).await.ok().flatten().unwrap_or_else(|| Err(owner_changed()))
    }

    /// Creates an invitation for `count` boxes. If `revokes_others` is set, revokes all earlier invitations.
    pub async fn invite(&self, count: u32, life: Duration, revokes_others: bool) -> Result<NewInvitation, Refusal> {
        let this: Self = self.context.feature();
        self.run_to_completion(async move { this.add_invitation(count, life, revokes_others).await }).await
    }

    async fn add_invitation(&self, count: u32, life: Duration, revokes_others: bool) -> Result<NewInvitation, Refusal> {
        let writing = self.writing().await?;
        let now = self.context.clock().wall();
        let prefix = RowType::INVITATION.prefix;
        let stored = self.context.reader().scan(enrolment::FAMILY, prefix, None, INVITATIONS_OF_BOXES_MAX);
        let stored = stored.map_err(|error| unreadable("the invitations", error))?.rows;

        let mut changes = Vec::new();
        for (key, row) in &stored {
            let row: InvitationRow = decode("invitation", row).map_err(|error| unreadable("an invitation", error))?;
            if revokes_others || !row.is_valid(now) {
                changes.push(RowChange::delete(enrolment::FAMILY, key.clone()));
            }
        }
        if stored.len() - changes.len() >= INVITATIONS_OF_BOXES_MAX {
            writing.confirm().await?;
            let message = format!(
                "the limit of {INVITATIONS_OF_BOXES_MAX} valid gateway invitations is reached: revoke the existing ones, or wait for one to expire"
            );
            return Err(violation("too-many-invitations", "/revokeOthers", message));
        }

        let mut secret = [0; 32];
        self.context.cell.node.options.random.fill(&mut secret).map_err(no_entropy)?;
        let secret = hex(&secret);

        let expires_at = now.plus(life);
        let row = encode(&InvitationRow { expires_at, boxes_left: count });
        changes.push(RowChange::put(enrolment::FAMILY, enrolment::invitation(&sha256(&secret)), row));
        writing.commit(changes).await?;
        Ok(NewInvitation { secret, expires_at })
    }

    /// The boxes that are waiting to be enrolled, ordered by serial number. After a failover the list starts empty, and
    /// fills as the boxes retry.
    pub async fn waiting(&self) -> Result<Vec<WaitingBox>, Refusal> {
        self.context.confirm_committed().await?;
        let mut boxes: Vec<_> = self.state.waiting.lock().current(self.context.clock().monotonic()).cloned().collect();
        boxes.sort_by(|one, other| one.serial.cmp(&other.serial));
        Ok(boxes)
    }

    /// A page of the accepted serial numbers with their gateways, and whether more follow.
    pub async fn accepted(&self, after: Option<&str>) -> Result<(Vec<(String, GatewayId)>, bool), Refusal> {
        self.context.confirm_committed().await?;
        let prefix = RowType::BOX_SERIAL.prefix;
        let after = after.map(enrolment::serial);
        let page = self.context.reader().scan(enrolment::FAMILY, prefix, after.as_deref(), ACCEPTED_BOXES_PAGE);
        let page = page.map_err(|error| unreadable("the accepted boxes", error))?;
        let mut boxes = Vec::new();
        for (key, row) in &page.rows {
            let row: SerialRow = decode("enrolment", row).map_err(|error| unreadable("an enrolment", error))?;
            boxes.push((String::from_utf8_lossy(&key[prefix.len()..]).into_owned(), row.gateway));
        }
        Ok((boxes, page.more))
    }

    /// Accepts a serial number, and creates its gateway and the box's twin. Returns `false` if nothing changed, because
    /// the serial number was already accepted as that gateway.
    #[boxed_future]
    pub async fn accept(&self, wanted: Acceptance) -> Result<bool, Refusal> {
        check_serial(&wanted.serial).map_err(|rule| violation("bad-serial", "/serial", rule))?;
        wanted.gateway.box_twin().map_err(|error| {
            violation(
                "too-long",
                "/name",
                format!("the gateway's own twin id, NAME@SITE, would be too long; shorten the gateway name: {error}"),
            )
        })?;
        let this: Self = self.context.feature();
        self.run_to_completion(async move { this.carry_out(&wanted).await }).await
    }

    async fn carry_out(&self, wanted: &Acceptance) -> Result<bool, Refusal> {
        let Acceptance { serial, gateway, replaces, .. } = wanted;
        let _accepting = self.state.accepting.lock().await;
        self.context.confirm_committed().await?;

        if self.context.cell_of_site(&gateway.site)?.is_none() {
            return Err(Refusal::SiteNotFound { site: gateway.site.clone() });
        }
        let has_gateway = self.ask_site(&gateway.site, fleet_request::Exists(gateway.clone())).await?;

        let before: Option<SerialRow> = self.row(&enrolment::serial(serial))?;
        let waiting: Vec<_> = {
            let list = self.state.waiting.lock();
            let current = list.current(self.context.clock().monotonic());
            current.filter(|one| one.is_invited && one.serial == *serial).map(|one| one.key).collect()
        };

        let row = match plan(wanted, before.clone(), has_gateway, &waiting)? {
            AcceptPlan::Unchanged => return Ok(false),
            AcceptPlan::Pin(row) => {
                let writing = self.writing().await?;
                // A box may have bound the serial number to its key in the meantime.
                if self.row::<SerialRow>(&enrolment::serial(serial))? != before {
                    let what = format!("another request is enrolling box {serial}");
                    return Err(Refusal::Busy { what, retry_after_ms: 100 });
                }
                writing
                    .commit(vec![RowChange::put(enrolment::FAMILY, enrolment::serial(serial), encode(&row))])
                    .await?;
                return Ok(true);
            }
            AcceptPlan::Reserve(key) => {
                let is_returning =
                    self.waiting().await?.iter().any(|one| one.serial == *serial && one.former.is_some());
                let site = &gateway.site;
                let replaces = *replaces;
                let placeholder = if is_returning {
                    self.ask_site(site, fleet_request::ReserveReturning { gateway: gateway.clone(), replaces }).await?
                } else {
                    self.ask_site(site, fleet_request::Reserve { gateway: gateway.clone(), replaces }).await?
                };
                SerialRow { gateway: gateway.clone(), placeholder, key }
            }
        };

        let writing = self.writing().await?;
        let mut changes = vec![
            RowChange::put(enrolment::FAMILY, enrolment::serial(serial), encode(&row)),
            RowChange::put(enrolment::FAMILY, enrolment::gateway(gateway), encode(serial)),
        ];
        if let Some(replaced) = self.row::<String>(&enrolment::gateway(gateway))?.filter(|replaced| replaced != serial)
        {
            changes.push(RowChange::delete(enrolment::FAMILY, enrolment::serial(&replaced)));
        }
        if let Some(before) = before.filter(|before| before.gateway != *gateway) {
            changes.push(RowChange::delete(enrolment::FAMILY, enrolment::gateway(&before.gateway)));
        }

        writing.commit(changes).await?;
        Ok(true)
    }
}
