//! The rules of enrolment, as pure functions.

use twin_core::ids::GatewayId;
use twin_core::refusal::{Refusal, RuleViolation};

use super::accepting::Acceptance;
use super::rows::{PublicKey, SerialRow};
use super::waiting::WaitReason;

/// A box that requests enrolment, and has proven that it holds its key.
pub(super) struct Applicant<'a> {
    pub(super) key: PublicKey,
    /// The box's invitation is known, has not expired and is not used up.
    pub(super) is_invited: bool,
    /// The gateway that the box claims it was enrolled as before. Set only if the box knows the cluster's product key.
    pub(super) former: Option<&'a GatewayId>,
    /// Whether another serial number is now accepted as the `former` gateway.
    pub(super) is_replaced: bool,
}

/// The decision on an [`Applicant`].
#[derive(Debug, PartialEq, Eq)]
pub(super) enum Verdict {
    /// The box is refused, and not added to the waiting list.
    Uninvited,
    Wait(WaitReason),
    /// Bind the serial number to the box's key, and decrement the invitation's `boxes_left`.
    Bind(SerialRow),
    /// The serial number is already bound to the box's key, so install that key for the gateway.
    Install(SerialRow),
}

/// Decides on a box's enrolment, given the row of its serial number.
///
/// **Invariant:** a serial number has one key. Without a valid invitation, a box is admitted only if its key is already
/// bound to the serial number, or was specified for it by an operator.
pub(super) fn judge(row: Option<SerialRow>, applicant: &Applicant<'_>) -> Verdict {
    let has_its_key = row.as_ref().is_some_and(|row| row.key == Some(applicant.key));
    if !has_its_key && !applicant.is_invited && applicant.former.is_none() {
        return Verdict::Uninvited;
    }
    match row {
        None if applicant.is_replaced => Verdict::Wait(WaitReason::Replaced),
        None => Verdict::Wait(WaitReason::NotAccepted),
        Some(row) if row.key.is_some() && !has_its_key => Verdict::Wait(WaitReason::OtherKey),
        Some(row) if applicant.former.is_some_and(|former| *former != row.gateway) => {
            Verdict::Wait(WaitReason::OtherGateway)
        }
        Some(row) if has_its_key => Verdict::Install(row),
        Some(row) if applicant.is_invited => Verdict::Bind(SerialRow { key: Some(applicant.key), ..row }),
        Some(_) => Verdict::Wait(WaitReason::NeedsKey),
    }
}

/// The action that an [`Acceptance`] requires.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum AcceptPlan {
    Unchanged,
    /// The gateway is already reserved. Store this row, which binds the serial number to the key that the operator
    /// named.
    Pin(SerialRow),
    /// Reserve the gateway, and bind the serial number to the given box key, if any. This revokes the gateway's current
    /// key, if it has one.
    Reserve(Option<PublicKey>),
}

/// Plans an acceptance. `waiting` holds the keys of the invited boxes that are waiting with this serial number.
///
/// **Invariant:** unless `replaces` is set, no key is revoked and no removed gateway is restored.
pub(super) fn plan(
    wanted: &Acceptance,
    row: Option<SerialRow>,
    has_gateway: bool,
    waiting: &[PublicKey],
) -> Result<AcceptPlan, Refusal> {
    let Acceptance { serial, gateway, key, replaces } = wanted;
    let needs_replace = |code: &str, why: String| {
        Err(violation(
            code,
            "/replace",
            format!(
                "{why}; to accept the box anyway, use replace (this revokes any credentials of the requested gateway)"
            ),
        ))
    };

    let row = match row {
        Some(row) if row.gateway == *gateway && has_gateway => row,
        _ if *replaces => return Ok(AcceptPlan::Reserve(*key)),
        Some(row) if row.gateway == *gateway => {
            return needs_replace(
                "gateway-removed",
                format!("box {serial} was enrolled as gateway {gateway}, but that gateway has been removed"),
            );
        }
        Some(row) => {
            return needs_replace(
                "serial-taken",
                format!("box {serial} has already been accepted under another name, as gateway {}", row.gateway),
            );
        }
        None if has_gateway => return needs_replace("gateway-exists", format!("gateway {gateway} already exists")),
        None => return Ok(AcceptPlan::Reserve(*key)),
    };

    if !replaces {
        return match (*key, row.key) {
            (Some(key), Some(bound)) if key != bound => needs_replace(
                "serial-taken",
                format!("serial number {serial} is already enrolled with a different public key"),
            ),
            (Some(_), None) => Ok(AcceptPlan::Pin(SerialRow { key: *key, ..row })),
            _ => Ok(AcceptPlan::Unchanged),
        };
    }
    if key.is_some() || row.key.is_none() {
        return Ok(AcceptPlan::Reserve(*key));
    }

    // Bind the waiting box's new key directly. If the serial number were merely unbound, the old box, which has the
    // same invitation, could enrol again before the new box does.
    let mut others = waiting.iter().filter(|key| Some(**key) != row.key);
    match (others.next(), others.next()) {
        (None, _) => Ok(AcceptPlan::Unchanged),
        (Some(key), None) => Ok(AcceptPlan::Reserve(Some(*key))),
        _ => Err(violation(
            "ambiguous-key",
            "/key",
            format!(
                "several boxes with different public keys are waiting to enrol with serial number {serial}: name the key to accept"
            ),
        )),
    }
}

pub(super) fn violation(code: &str, pointer: &str, message: String) -> Refusal {
    Refusal::Rule(RuleViolation { code: code.to_owned(), pointer: pointer.to_owned(), message, limit: None })
}

#[cfg(test)]
mod tests {
    use twin_core::ids::{GatewayName, SiteId};
    use twin_core::numbers::WallTime;

    use super::super::rows::InvitationRow;
    use super::*;

    const OLD: PublicKey = [1; 32];
    const NEW: PublicKey = [2; 32];

    fn gateway(name: &str) -> GatewayId {
        GatewayId { site: SiteId::default_site(), name: GatewayName::new(name).unwrap() }
    }

    fn row(key: Option<PublicKey>) -> SerialRow {
        SerialRow { gateway: gateway("bs-1"), placeholder: [0; 32], key }
    }

    fn planned(
        (name, key, replaces): (&str, Option<PublicKey>, bool),
        row: Option<SerialRow>,
        has_gateway: bool,
        waiting: &[PublicKey],
    ) -> Result<AcceptPlan, String> {
        let wanted = Acceptance { serial: "SN-1".to_owned(), gateway: gateway(name), key, replaces };
        plan(&wanted, row, has_gateway, waiting).map_err(|refusal| match refusal {
            Refusal::Rule(violation) => violation.code,
            other => other.to_string(),
        })
    }

    #[test]
    fn a_serial_number_binds_to_its_first_key_and_refuses_a_second() {
        let invited = |key| Applicant { key, is_invited: true, former: None, is_replaced: false };
        assert_eq!(judge(None, &invited(OLD)), Verdict::Wait(WaitReason::NotAccepted));
        assert_eq!(judge(Some(row(None)), &invited(OLD)), Verdict::Bind(row(Some(OLD))));
        assert_eq!(judge(Some(row(Some(OLD))), &invited(OLD)), Verdict::Install(row(Some(OLD))));
        assert_eq!(judge(Some(row(Some(OLD))), &invited(NEW)), Verdict::Wait(WaitReason::OtherKey));
    }

    #[test]
    fn box_without_a_valid_invitation_is_admitted_only_if_its_key_is_already_bound() {
        let (now, later) = (WallTime::default(), WallTime::default().plus(std::time::Duration::from_secs(1)));
        assert!(InvitationRow { expires_at: later, boxes_left: 1 }.is_valid(now));
        assert!(!InvitationRow { expires_at: later, boxes_left: 1 }.is_valid(later));
        assert!(!InvitationRow { expires_at: later, boxes_left: 0 }.is_valid(now));
        let uninvited = Applicant { key: OLD, is_invited: false, former: None, is_replaced: false };
        for row in [None, Some(row(None)), Some(row(Some(NEW)))] {
            assert_eq!(judge(row, &uninvited), Verdict::Uninvited);
        }
        assert_eq!(judge(Some(row(Some(OLD))), &uninvited), Verdict::Install(row(Some(OLD))));
    }

    #[test]
    fn returning_box_may_wait_without_an_invitation_and_must_keep_its_gateway_name() {
        let (own, other) = (gateway("bs-1"), gateway("bs-2"));
        let returning = |former| Applicant { key: OLD, is_invited: false, former: Some(former), is_replaced: false };
        assert_eq!(judge(None, &returning(&own)), Verdict::Wait(WaitReason::NotAccepted));
        let retired = Applicant { is_replaced: true, ..returning(&own) };
        assert_eq!(judge(None, &retired), Verdict::Wait(WaitReason::Replaced));
        assert_eq!(judge(Some(row(None)), &returning(&own)), Verdict::Wait(WaitReason::NeedsKey));
        assert_eq!(judge(Some(row(Some(OLD))), &returning(&own)), Verdict::Install(row(Some(OLD))));
        assert_eq!(judge(Some(row(Some(OLD))), &returning(&other)), Verdict::Wait(WaitReason::OtherGateway));
    }

    #[test]
    fn accepting_a_box_without_the_replace_flag_neither_revokes_a_key_nor_restores_a_removed_gateway() {
        let (bound, plain) = (|| Some(row(Some(OLD))), ("bs-1", None, false));
        assert_eq!(planned(plain, None, false, &[]), Ok(AcceptPlan::Reserve(None)));
        assert_eq!(planned(plain, bound(), true, &[NEW]), Ok(AcceptPlan::Unchanged));
        assert_eq!(
            planned(("bs-1", Some(NEW), false), Some(row(None)), true, &[]),
            Ok(AcceptPlan::Pin(row(Some(NEW))))
        );
        assert_eq!(planned(plain, None, true, &[]).unwrap_err(), "gateway-exists");
        assert_eq!(planned(plain, bound(), false, &[]).unwrap_err(), "gateway-removed");
        assert_eq!(planned(("bs-2", None, false), bound(), false, &[]).unwrap_err(), "serial-taken");
        assert_eq!(planned(("bs-1", Some(NEW), false), bound(), true, &[]).unwrap_err(), "serial-taken");
    }

    #[test]
    fn replace_rebinds_a_serial_number_only_to_one_known_key() {
        let (bound, replace) = (|| Some(row(Some(OLD))), ("bs-1", None, true));
        assert_eq!(planned(replace, None, true, &[]), Ok(AcceptPlan::Reserve(None)));
        assert_eq!(planned(replace, bound(), true, &[OLD]), Ok(AcceptPlan::Unchanged));
        assert_eq!(planned(replace, bound(), true, &[OLD, NEW]), Ok(AcceptPlan::Reserve(Some(NEW))));
        assert_eq!(planned(replace, bound(), true, &[NEW, [3; 32]]).unwrap_err(), "ambiguous-key");
        assert_eq!(planned(("bs-1", Some(NEW), true), bound(), true, &[]), Ok(AcceptPlan::Reserve(Some(NEW))));
    }
}
